package disks

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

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
	if persist.IsGuarded(m.dataDir(r.ID)) { // its VMs have never used such a directory
		return found
	}
	tasks := filepath.Join(m.allocDir(r.ID), "tasks")
	for _, task := range subdirs(tasks) {
		dir := persist.TaskDiskDir(filepath.Join(tasks, task))
		isVM := r.Job == "" || slices.ContainsFunc(r.Disks, func(d berthv1.PersistentDisk) bool { return d.Task == task }) // other tasks write there
		if !isVM || !isDir(dir) {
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
// used by another. It is idempotent. The caller holds m.mu.
func (m *Manager) seal(o *Owner, r *record) error {
	data := m.diskRoot(r.ID)
	if data != m.dataDir(r.ID) && !m.guarding(r.ID) { // guard or unguard was interrupted
		return nil
	}
	for task, dir := range m.strayDisks(r) {
		if err := m.adoptStray(r, task, dir); err != nil {
			return err
		}
	}
	// A full filesystem must not keep the allocation from ending. Without these steps, no disk is replaced or lost.
	err := errors.Join(m.collectReplaced(r), m.writeNote(r.note(o)))
	if contents := readManifest(data, r.Volume); len(r.Disks) > 0 && (o.ran() || len(contents.Disks) == 0) {
		err = errors.Join(err, contents.update(data, r.withUnplugged(contents))) // in-place updates may have added disks
	}
	if err != nil {
		m.cfg.Log.Warn("cannot update the description of an instance's disks", "alloc", r.ID, "error", err)
	}
	return nil
}

// withUnplugged returns the disks of the allocation's spec, followed by the others in a manifest.
func (r *record) withUnplugged(contents *manifest) []berthv1.PersistentDisk {
	unplugged := slices.DeleteFunc(slices.Clone(contents.Disks), func(d berthv1.PersistentDisk) bool { return slices.ContainsFunc(r.Disks, d.SameName) })
	return slices.Concat(r.Disks, unplugged)
}

// adoptStray moves a task's stray disks into the persistent directory. If the persistent directory
// already has disks for the task, those are the ones in use, and the stray disks go to the bin.
func (m *Manager) adoptStray(r *record, task, dir string) error {
	if to := persist.DiskDir(m.dataDir(r.ID), task); isDir(m.dataDir(r.ID)) && !exists(to) {
		return persist.Move(dir, to)
	}
	n := r.recycledNote("replaced when the group became sticky")
	n.ExpireTime = nil
	empty, err := os.MkdirTemp(m.allocDir(r.ID), "stray-")
	if err == nil {
		err = errors.Join(os.Chmod(empty, 0o777), m.recycle(n, empty)) // as in createDataDir
	}
	if err != nil {
		return err
	}
	return persist.Move(dir, persist.DiskDir(m.volumes.Path(image(n.GetId())), task))
}

// writeJSON atomically writes a file in a directory that tasks can write to, without following
// their symbolic links.
func writeJSON(dir, name string, v any) error {
	return jsonfile.Write(filepath.Join(dir, name), v, 0o600, atomicfile.SyncDir)
}
