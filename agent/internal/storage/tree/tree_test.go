package tree

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
)

// A training job rotates its checkpoints while a snapshot is copied.
func TestCopyOfAChangingTree(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: mounts")
	}
	run, from := t.TempDir(), t.TempDir()
	if err := os.WriteFile(from+"/dataset", []byte("fixed"), 0o600); err != nil {
		t.Fatal(err)
	}
	var stop atomic.Bool
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop.Store(true)
	step := func(i int) string { return fmt.Sprint(from, "/step", i) }
	writer.Go(func() {
		for i := 0; !stop.Load(); i++ {
			err := errors.Join(os.Mkdir(step(i), 0o700), os.WriteFile(step(i)+"/shard", make([]byte, 64<<10), 0o600), os.RemoveAll(step(i-20)))
			if err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 10 {
		to := t.TempDir()
		if err := Copy(t.Context(), run, from, to); err != nil {
			t.Fatal(err)
		}
		if text, err := os.ReadFile(to + "/dataset"); string(text) != "fixed" {
			t.Fatalf("copied %q: %v", text, err)
		}
	}
	if left, _ := storage.Mounts(run); len(left) > 0 {
		t.Errorf("%s is still mounted", left[0].Mountpoint)
	}
}

func TestBindRefusesASymbolicLink(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: mounts")
	}
	dir, run := t.TempDir(), t.TempDir()
	if err := os.Symlink(dir, run+"/link"); err != nil {
		t.Fatal(err)
	}
	for source, binds := range map[string]bool{dir: true, run + "/link": false} {
		err := Bind(source, run+"/target", ReadOnly)
		if mounts, _ := storage.Mounts(run); (err == nil) != binds || (len(mounts) == 1) != binds {
			t.Errorf("%s: %d mounts: %v", source, len(mounts), err)
		}
		if err := Unbind(run + "/target"); err != nil {
			t.Fatal(err)
		}
	}
}
