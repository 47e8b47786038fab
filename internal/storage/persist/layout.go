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

	"github.com/berthd/berth/internal/lib/atomicfile"
)

// IdentityFile is the name of a JSON file next to a task's disks. Its key "id" holds the ID of the
// task that created the disks. A VM's UUID, MAC addresses and cloud-init instance ID are derived
// from that ID. The key "lineage", or else the ID, identifies the VM's backups.
const IdentityFile = "origin.json"

// replacedDir is the subdirectory of a task's disk directory that holds replaced disks until the
// agent moves them to the recycle bin.
const replacedDir = ".replaced"

const diskDirSuffix = "-machine"

// DiskDir returns the directory of a task's disks within an allocation's persistent directory.
func DiskDir(data, task string) string { return filepath.Join(data, task+diskDirSuffix) }

// IsDiskDir reports whether a name has the form of a DiskDir's.
func IsDiskDir(name string) bool { return strings.HasSuffix(name, diskDirSuffix) }

// TaskDiskDir returns the directory of disks that were created without a persistent directory.
func TaskDiskDir(taskDir string) string { return filepath.Join(taskDir, "machine") }

// createdSuffix names an empty file next to a disk, which records that the disk was created. It
// moves with the disk, so a marker without a disk means that the disk was lost.
const createdSuffix = ".created"

// diskFiles returns the files that a disk may consist of, in the order in which they are created.
func diskFiles(disk string) []string {
	return []string{disk + ".qcow2.base", disk + ".qcow2", disk + ".raw", disk + createdSuffix}
}

// HasDisk reports whether dir contains the named disk.
func HasDisk(dir, disk string) bool {
	return slices.ContainsFunc([]string{disk + ".qcow2", disk + ".raw"}, func(file string) bool {
		_, err := os.Lstat(filepath.Join(dir, file))
		return err == nil
	})
}

// SplitDiskFile returns the disk and the format that a file name such as "root.qcow2" specifies.
func SplitDiskFile(file string) (disk, format string) {
	ext := filepath.Ext(file)
	return strings.TrimSuffix(file, ext), strings.TrimPrefix(ext, ".")
}

// DiskFiles returns the names of the disks' main files in dir, such as "root.qcow2". dir need not exist.
func DiskFiles(dir string) (files []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if disk, format := SplitDiskFile(e.Name()); disk != "" && e.Type().IsRegular() && (format == "qcow2" || format == "raw") {
			files = append(files, e.Name())
		}
	}
	return files, err
}

// DiskTasks returns the tasks that have disks in an allocation's persistent directory.
func DiskTasks(data string) (tasks []string) {
	entries, _ := os.ReadDir(data) // data may not exist
	for _, e := range entries {
		if task, ok := strings.CutSuffix(e.Name(), diskDirSuffix); ok && e.IsDir() && !IsUntrusted(DiskDir(data, task)) {
			if files, _ := DiskFiles(DiskDir(data, task)); len(files) > 0 {
				tasks = append(tasks, task)
			}
		}
	}
	return tasks
}

// TaskFiles returns the names of the entries in an allocation's persistent directory that tasks
// created, as opposed to the agent and drivers.
func TaskFiles(data string) (names []string) {
	entries, _ := os.ReadDir(data) // data may not exist
	for _, e := range entries {
		if name := e.Name(); !strings.HasPrefix(name, ".berth-") && (!e.IsDir() || !strings.HasSuffix(name, diskDirSuffix)) {
			names = append(names, name)
		}
	}
	return names
}

// CreatedMarker returns the path of the file that records the creation of a disk. Removing it
// allows a lost disk to be created again.
func CreatedMarker(dir, disk string) string { return filepath.Join(dir, disk+createdSuffix) }

// MarkCreated records that a disk exists in dir.
func MarkCreated(dir, disk string) error { return Mark(CreatedMarker(dir, disk)) }

// IsLost reports whether a disk was created in dir and is missing, although Berth did not remove it.
func IsLost(dir, disk string) bool {
	_, err := os.Lstat(CreatedMarker(dir, disk))
	return err == nil && !HasDisk(dir, disk)
}

// LinkDisk hard-links a disk into a directory that has no disk of that name.
func LinkDisk(from, to, disk string) error {
	if HasDisk(to, disk) {
		return fmt.Errorf("%s already has a disk %q", to, disk)
	}
	if err := errors.Join(MkdirAll(to, 0o711), unlinkDisk(to, disk)); err != nil { // a crash may leave a backing file
		return err
	}
	for _, file := range diskFiles(disk) {
		if err := os.Link(filepath.Join(from, file), filepath.Join(to, file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return atomicfile.Sync(to)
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
	return kept, nil
}

// Detach is like Preserve, but also removes the disk from dir.
func Detach(dir, disk string) (string, error) {
	kept, err := Preserve(dir, disk)
	if err != nil {
		return "", err
	}
	return kept, errors.Join(unlinkDisk(dir, disk), atomicfile.Sync(dir))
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
