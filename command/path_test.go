package command

import (
	"testing"
)

func TestWithSystemDirs(t *testing.T) {
	for path, want := range map[string]string{
		"":                                     "/usr/local/sbin:/usr/sbin:/sbin",
		"/opt/bin:/usr/bin":                    "/opt/bin:/usr/bin:/usr/local/sbin:/usr/sbin:/sbin",
		"/sbin:/usr/sbin:/usr/local/sbin:/bin": "/sbin:/usr/sbin:/usr/local/sbin:/bin",
	} {
		if got := withSystemDirs(path); got != want {
			t.Errorf("withSystemDirs(%q) = %q, want %q", path, got, want)
		}
	}
}
