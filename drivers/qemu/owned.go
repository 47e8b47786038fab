package qemu

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/internal/storage/persist"
)

// A VM owns more than its config lists: disks that were detached, and UEFI variables and TPM state
// that it no longer uses. Its config may also list a disk that could not be attached. Snapshots,
// copies and migrations therefore consult the record and the VM's directories, never the config.

// started returns the record of a VM that has been launched.
func (t *task) started() (*record, error) {
	r, err := t.dir.record()
	if err != nil || r == nil || r.Machine == nil {
		return nil, errors.Join(err, notFound(t.id))
	}
	return r, nil
}

// diskDirs returns the directories that can hold a VM's disks.
func diskDirs(t *drivers.Task) []string { return slices.Compact([]string{localDir(t), homeDir(t)}) }

// detachedDisks returns the disks in dir that the VM does not have attached.
func detachedDisks(dir string, m *machine.Machine) ([]machine.AttachedDisk, error) {
	files, err := persist.DiskFiles(dir)
	if err != nil {
		return nil, unavailable("listing the VM's disks", err)
	}
	attached := m.Disks()
	var all []machine.AttachedDisk
	for _, file := range files {
		path := filepath.Join(dir, file)
		if !slices.ContainsFunc(attached, func(d machine.AttachedDisk) bool { return sameFile(d.Path, path) }) {
			name, format := persist.SplitDiskFile(file)
			all = append(all, machine.AttachedDisk{Name: name, Path: path, Format: format})
		}
	}
	return all, nil
}

func sameFile(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return a == b || errA == nil && errB == nil && os.SameFile(x, y)
}

// isLocal reports whether a disk is on the node rather than on shared storage.
func isLocal(t *drivers.Task, d machine.AttachedDisk) bool {
	return storageNameOf(t) == "" || !sameFile(filepath.Dir(d.Path), homeDir(t))
}

// otherData describes data in the instance's persistent directory that is not the VM's, or returns
// "". A sticky directory keeps the disks of a renamed task, and the files of a removed one.
func otherData(t *drivers.Task) string {
	data := filepath.Join(t.Dirs.Shared, "data")
	for _, name := range persist.DiskTasks(persist.DiskRoot(data)) {
		if name != t.Name {
			return fmt.Sprintf("the disks of task %q", name)
		}
	}
	// The files of a group's current other tasks are not persistent, or the group could not migrate.
	if tasks, _ := os.ReadDir(filepath.Dir(t.Dirs.Task)); len(tasks) > 1 {
		return ""
	}
	if files := persist.TaskFiles(data); len(files) > 0 {
		return fmt.Sprintf("%q in its data directory", files[0])
	}
	return ""
}
