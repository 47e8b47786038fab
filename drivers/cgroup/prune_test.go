package cgroup

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestTidyDuringAnotherParentsHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mount := t.TempDir()
		ours := &Host{parent: "ours", hierarchies: []hierarchy{{mount: mount}}}
		theirs := &Host{parent: "theirs", hierarchies: ours.hierarchies}
		shims, task := filepath.Join(mount, "ours", "shims"), filepath.Join(mount, "ours", "task")
		for _, dir := range []string{shims, task} {
			if err := os.MkdirAll(dir, 0o755); err != nil {
				t.Fatal(err)
			}
		}
		time.AfterFunc(time.Second, theirs.Hold())

		ours.Tidy("shims")
		if _, err := os.Stat(shims); err != nil {
			t.Fatalf("Tidy waited for the hold or ignored it although the parent is in use: %v", err)
		}

		if err := os.Remove(task); err != nil {
			t.Fatal(err)
		}
		ours.Tidy("shims")
		if _, err := os.Stat(filepath.Dir(shims)); err == nil {
			t.Error("Tidy left the unused parent")
		}
	})
}
