package overcommit

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

// ksmd controls the kernel's merging thread. Its speed stays as the operator has set it.
type ksmd struct {
	// dir is /sys/kernel/mm/ksm. undo is the file that holds the operator's value of "run" while Berth overrides it.
	dir, undo string
}

func (k ksmd) read(name string) (string, error) {
	text, err := os.ReadFile(filepath.Join(k.dir, name))
	return strings.TrimSpace(string(text)), err
}

func (k ksmd) supported() bool {
	_, err := k.read("run")
	return err == nil
}

func (k ksmd) overridden() bool {
	_, err := os.Stat(k.undo)
	return err == nil
}

// mergedMiB returns the memory that merging saves, and that unmerging would need.
func (k ksmd) mergedMiB() int64 {
	text, _ := k.read("pages_sharing")
	pages, _ := strconv.ParseInt(text, 10, 64) // 0 without KSM
	return pages * int64(os.Getpagesize()) >> 20
}

// setRunning starts or stops the thread. Pages that are merged stay so.
func (k ksmd) setRunning(on bool) error {
	current, err := k.read("run")
	if errors.Is(err, fs.ErrNotExist) && !on {
		return nil
	}
	if err != nil || on == (current == "1") {
		return err
	}
	if !k.overridden() {
		if err := atomicfile.Write(k.undo, []byte(current), 0o600, atomicfile.SyncDir); err != nil {
			return err
		}
	}
	value := "0"
	if on {
		value = "1"
	}
	return os.WriteFile(filepath.Join(k.dir, "run"), []byte(value), 0)
}

// restore undoes setRunning, including that of an earlier agent.
func (k ksmd) restore() error {
	original, err := os.ReadFile(k.undo)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && k.supported() {
		err = os.WriteFile(filepath.Join(k.dir, "run"), original, 0)
	}
	if err != nil {
		return err
	}
	return os.Remove(k.undo)
}
