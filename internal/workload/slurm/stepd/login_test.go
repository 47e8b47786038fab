package stepd

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestLoginEnvironment(t *testing.T) {
	for name, c := range map[string]struct {
		shell, profile, err string
		timeout             time.Duration
	}{
		"the user's shell": {"/bin/sh", "echo welcome; export FROM_PROFILE='a\nb'", "", time.Minute},
		"a missing shell":  {"/bin/none", "export FROM_PROFILE='a\nb'", "", time.Minute},
		"an exit":          {"/bin/sh", "exit 0", "the profile exits", time.Minute},
		"a hang":           {"/bin/sh", "sleep 600", "did not finish", 50 * time.Millisecond},
	} {
		home := t.TempDir()
		if err := os.WriteFile(filepath.Join(home, ".profile"), []byte(c.profile), 0o600); err != nil {
			t.Fatal(err)
		}
		env, err := loginEnvironment([]string{"SHELL=" + c.shell}, []string{"HOME=" + home, "PATH=/usr/bin:/bin"}, "env -0 >", filepath.Join(home, "saved"), c.timeout)
		switch {
		case c.err != "":
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%s: got %v, want %q", name, err, c.err)
			}
		case err != nil || !slices.Contains(env, "FROM_PROFILE=a\nb") || valueOf(env, "PWD") != "":
			t.Errorf("%s: got %q, %v", name, env, err)
		}
	}
}
