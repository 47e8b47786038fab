package persist

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// IdentityFile is the name of a JSON file next to a task's disks. Its key "id" holds the ID of the
// task that created the disks. A VM's UUID, MAC addresses and cloud-init instance ID are derived
// from that ID.
const IdentityFile = "origin.json"

// replacedDir is the subdirectory of a task's disk directory that holds replaced disks until the
// agent moves them to the recycle bin.
const replacedDir = ".replaced"

// DiskDir returns the directory of a task's disks within an allocation's persistent directory.
func DiskDir(data, task string) string { return filepath.Join(data, task+"-machine") }

// TaskDiskDir returns the directory of disks that were created without a persistent directory.
func TaskDiskDir(taskDir string) string { return filepath.Join(taskDir, "machine") }

// diskFiles returns the files that a disk may consist of, the backing file first.
func diskFiles(disk string) []string {
	return []string{disk + ".qcow2.base", disk + ".qcow2", disk + ".raw"}
}

// HasDisk reports whether dir contains the named disk.
func HasDisk(dir, disk string) bool {
	return slices.ContainsFunc(diskFiles(disk)[1:], func(file string) bool {
		_, err := os.Lstat(filepath.Join(dir, file))
		return err == nil
	})
}

// LinkDisk hard-links a disk into a directory that has no disk of that name.
func LinkDisk(from, to, disk string) error {
	if HasDisk(to, disk) {
		return fmt.Errorf("%s already has a disk %q", to, disk)
	}
	if err := errors.Join(os.MkdirAll(to, 0o711), unlinkDisk(to, disk)); err != nil { // a crash may leave a backing file
		return err
	}
	for _, file := range diskFiles(disk) {
		if err := os.Link(filepath.Join(from, file), filepath.Join(to, file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return syncDir(to)
}

func unlinkDisk(dir, disk string) error {
	for _, file := range slices.Backward(diskFiles(disk)) {
		if err := os.Remove(filepath.Join(dir, file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// Preserve hard-links a disk that is about to be replaced into a new directory, and returns that
// directory. Preserved lists such directories.
func Preserve(dir, disk string) (string, error) {
	kept := filepath.Join(dir, replacedDir, fmt.Sprintf("%d@%s", time.Now().UnixNano(), disk))
	if err := LinkDisk(dir, kept, disk); err != nil {
		return "", err
	}
	return kept, errors.Join(syncDir(filepath.Dir(kept)), syncDir(dir))
}

// Detach is like Preserve, but also removes the disk from dir.
func Detach(dir, disk string) (string, error) {
	kept, err := Preserve(dir, disk)
	if err != nil {
		return "", err
	}
	return kept, unlinkDisk(dir, disk)
}

// Preserved returns the directories that Preserve created in dir, each with the name of its disk.
func Preserved(dir string) map[string]string {
	found := map[string]string{}
	entries, _ := os.ReadDir(filepath.Join(dir, replacedDir)) // usually absent
	for _, e := range entries {
		kept := filepath.Join(dir, replacedDir, e.Name())
		if _, disk, ok := strings.Cut(e.Name(), "@"); ok && e.IsDir() && HasDisk(kept, disk) {
			found[kept] = disk
		}
	}
	return found
}
