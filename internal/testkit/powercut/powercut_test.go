package powercut

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

func TestDurabilityLevels(t *testing.T) {
	disk := Enter(t)
	if disk == nil {
		return
	}
	// afterCut replaces a durable file, cuts the power and returns the file's content.
	files := 0
	afterCut := func(durability atomicfile.Durability) string {
		files++
		path := filepath.Join(disk.Dir, strconv.Itoa(files), "nested", "file")
		disk.check(atomicfile.MkdirAll(filepath.Dir(path), 0o700))
		disk.check(os.WriteFile(path, []byte("old"), 0o600))
		disk.Sync()
		disk.check(atomicfile.Write(path, []byte("new"), 0o600, durability))
		disk.Cut()
		data, err := os.ReadFile(path)
		disk.check(err)
		return string(data)
	}
	if got := afterCut(atomicfile.SyncDir); got != "new" {
		t.Errorf("with SyncDir, the file holds %q", got)
	}
	for _, durability := range []atomicfile.Durability{atomicfile.SyncFile, atomicfile.NoSync} {
		// Another process may call sync(2) just before the cut.
		lost := false
		for attempt := 0; attempt < 5 && !lost; attempt++ {
			lost = afterCut(durability) != "new"
		}
		if !lost {
			t.Errorf("at durability %d, the power cut discarded nothing", durability)
		}
	}
}

func TestDirectoryChangesSurvive(t *testing.T) {
	disk := Enter(t)
	if disk == nil {
		return
	}
	from, to := filepath.Join(disk.Dir, "a", "b"), filepath.Join(disk.Dir, "c")
	disk.check(atomicfile.MkdirAll(from, 0o700))
	disk.Cut()
	disk.check(atomicfile.Rename(from, to))
	disk.Cut()
	if _, err := os.Stat(to); err != nil {
		t.Error(err)
	}
}
