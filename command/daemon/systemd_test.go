package daemon

import (
	"os"
	"path/filepath"
	"testing"
)

func TestHostStopping(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	if err := os.Symlink("/bin/sh", filepath.Join(dir, "systemctl")); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir) // the shell runs the file that is named like the subcommand
	for _, c := range []struct {
		socket, state string
		want          bool
	}{{"@notify", "stopping", true}, {"@notify", "degraded", false}, {"", "stopping", false}} {
		if err := os.WriteFile("is-system-running", []byte("echo "+c.state+"; exit 1"), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := hostStopping(func(string) string { return c.socket }); got != c.want {
			t.Errorf("NOTIFY_SOCKET=%q, state %s: got %t", c.socket, c.state, got)
		}
	}
}
