package storagekind

import (
	"strings"
	"testing"
)

func TestCleanVolumePaths(t *testing.T) {
	for p, want := range map[string]string{
		"a/b": "a/b", "/a//b/": "a/b", "./-rf": "-rf", "a..b": "a..b",
		"": "", "/": "", ".": "", "..": "", "a/../b": "", "../a": "", "a\x00": "",
	} {
		if got, err := CleanVolumePaths([]string{p}); strings.Join(got, "") != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v", p, got, err)
		}
	}
}
