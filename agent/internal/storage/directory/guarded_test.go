package directory

import (
	"crypto/rand"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/storage/persist"
)

func TestUsageIncludesGuardedDisks(t *testing.T) {
	dir, img, content := t.TempDir(), storage.Image{ID: "id"}, make([]byte, 1<<20)
	b, data := New(dir, slog.New(slog.DiscardHandler)), filepath.Join(dir, "allocs/a/shared/data")
	disks := persist.DiskDir(persist.GuardedDir(data), "vm")
	rand.Read(content) // the filesystem may compress
	check(t, os.MkdirAll(data, 0o700), os.MkdirAll(disks, 0o700), os.WriteFile(disks+"/root.raw", content, 0o600), b.Wrap(img, data))
	for range 300 { // the scans are asynchronous
		usage, err := b.Stat(t.Context(), img)
		if check(t, err); usage.Used >= 1<<20 {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Error("the disk does not count")
}
