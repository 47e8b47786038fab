package disks

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// strayDisks returns, by task, the disk directories outside the persistent directory. A VM that
// was started before its group became persistent keeps using such a directory until its allocation
// terminates.
func (m *Manager) strayDisks(r *record) map[string]string {
	found := map[string]string{}
	tasks := filepath.Join(m.allocDir(r.ID), "tasks")
	for _, task := range subdirs(tasks) {
		dir := persist.TaskDiskDir(filepath.Join(tasks, task))
		if !isDir(dir) {
			continue
		}
		files, err := os.ReadDir(dir)
		if err != nil || slices.ContainsFunc(files, func(f os.DirEntry) bool {
			return filepath.Ext(f.Name()) == ".qcow2" || filepath.Ext(f.Name()) == ".raw"
		}) {
			found[task] = dir
		}
	}
	return found
}

// seal makes the persistent directory of a terminated allocation self-contained, so that it can be
// transferred. It is idempotent. The caller holds m.mu.
func (m *Manager) seal(r *record, ran bool) error {
	data := m.dataDir(r.ID)
	for task, dir := range m.strayDisks(r) {
		if err := m.adoptStray(r, task, dir); err != nil {
			return err
		}
	}
	if err := m.applyRestore(r); err != nil {
		return err
	}
	contents := readManifest(data, r.ID)
	if len(r.Disks) == 0 || !isDir(data) || !ran && r.RestoreID == "" && len(contents.Disks) > 0 {
		return nil
	}
	// In-place updates may have added disks. Unplugged disks stay in the manifest.
	unplugged := slices.DeleteFunc(slices.Clone(contents.Disks), func(d berthv1.PersistentDisk) bool { return slices.ContainsFunc(r.Disks, d.SameName) })
	return contents.update(data, slices.Concat(r.Disks, unplugged))
}

// adoptStray moves a task's stray disks into the persistent directory. If the persistent directory
// already has disks for the task, those are the ones in use, and the stray disks go to the bin.
func (m *Manager) adoptStray(r *record, task, dir string) error {
	if err := m.createDataDir(r.ID); err != nil {
		return err
	}
	if to := persist.DiskDir(m.dataDir(r.ID), task); isDir(m.dataDir(r.ID)) && !exists(to) {
		return persist.Move(dir, to)
	}
	e := r.newBinEntry("replaced when the group became sticky")
	e.Expires = time.Time{}
	if err := errors.Join(e.write(m.binDir(e.ID)), os.Mkdir(m.binData(e.ID), 0o755)); err != nil {
		return err
	}
	return persist.Move(dir, persist.DiskDir(m.binData(e.ID), task))
}

// writeJSON atomically writes a file in a directory that tasks can write to, without following
// their symbolic links.
func writeJSON(dir, name string, v any) error {
	return jsonfile.Write(filepath.Join(dir, name), v, 0o600, atomicfile.SyncDir)
}
