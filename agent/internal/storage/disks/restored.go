package disks

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/uuid"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// acceptRestored makes the disks in a restored volume those of the allocation's spec, whatever their images.
func (r *record) acceptRestored(data string, contents *manifest, restoreID string) error {
	if err := r.adoptRenamedTask(data); err != nil {
		return err
	}
	for _, d := range contents.Disks {
		if !slices.ContainsFunc(r.Disks, d.Satisfies) && !slices.ContainsFunc(contents.Origins, d.SameName) {
			contents.Origins = append(contents.Origins, d)
		}
	}
	contents.Disks, contents.Restore = r.withUnplugged(contents), restoreID
	return writeJSON(data, manifestFile, contents)
}

// StartEmpty lets an allocation create the disks again whose files were lost. It returns NotFound if the allocation
// has no volume on this node, in which case the servers must give it one.
func (m *Manager) StartEmpty(alloc string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	var r *record
	if o := m.cfg.Owner(alloc); o != nil {
		r = m.load(o)
	}
	switch {
	case r == nil || !isDir(m.dataDir(r.ID)) && len(m.strayDisks(r)) == 0:
		return problem.New(problem.NotFound, "alloc_id", "the node has no persistent disks of allocation %s", alloc)
	case len(m.lostDisks(r)) == 0:
		return problem.New(problem.Conflict, "alloc_id", "allocation %s already has its disks", r.ID)
	}
	r.Recreate = true
	return m.save(r)
}

// localDisks returns the disks that the allocation keeps in its persistent directory.
func (r *record) localDisks() []berthv1.PersistentDisk {
	return slices.DeleteFunc(slices.Clone(r.Disks), func(d berthv1.PersistentDisk) bool { return d.Storage != "" })
}

// renamedTask returns the old and new name of a VM task, if data and the allocation each have one
// and their names differ.
func (r *record) renamedTask(data string) (from, to string) {
	have, disks := persist.DiskTasks(data), r.localDisks()
	if len(have) != 1 || len(disks) == 0 || have[0] == disks[0].Task ||
		slices.ContainsFunc(r.Disks, func(d berthv1.PersistentDisk) bool { return d.Task != disks[0].Task }) {
		return "", ""
	}
	return have[0], disks[0].Task
}

// adoptRenamedTask gives the disks in data to the allocation's VM task, if that has another name. It
// is idempotent.
func (r *record) adoptRenamedTask(data string) error {
	from, to := r.renamedTask(data)
	if from == "" {
		return nil
	}
	dir := persist.DiskDir(data, to)
	if exists(dir) { // it has no disks, but may have the firmware state of an earlier task
		if err := persist.Move(dir, persist.DiskDir(data, uuid.NewString())); err != nil {
			return err
		}
	}
	return persist.Move(persist.DiskDir(data, from), dir)
}

// lostDisks returns the allocation's local disks whose files have disappeared.
func (m *Manager) lostDisks(r *record) []berthv1.PersistentDisk {
	return slices.DeleteFunc(r.localDisks(), func(d berthv1.PersistentDisk) bool {
		return !persist.IsLost(persist.DiskDir(m.diskRoot(r.ID), d.Task), d.Name)
	})
}

// checkLost keeps an allocation from starting without a disk that existed, unless an operator has
// allowed that.
func (m *Manager) checkLost(r *record, t *hook.Task) error {
	for _, d := range m.lostDisks(r) {
		dir := persist.DiskDir(m.diskRoot(r.ID), d.Task)
		if !r.Recreate {
			return fmt.Errorf("disk %q existed, but its file is missing from %s; put it back, or run berth alloc start-empty %s", d.Name, dir, t.ID)
		}
		t.Event(eventKind, fmt.Sprintf("starting with empty disks: the file of disk %q was lost", d.Name))
		if err := renewLineage(dir); err != nil {
			return err
		}
		if contents := readManifest(m.diskRoot(r.ID), r.Volume); slices.ContainsFunc(contents.Origins, d.SameName) {
			if err := contents.noteOrigin(m.diskRoot(r.ID), d); err != nil {
				return err
			}
		}
		if err := os.Remove(persist.CreatedMarker(dir, d.Name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if !r.Recreate {
		return nil
	}
	r.Recreate = false
	return m.save(r)
}

// renewLineage assigns a new backup identity to the VM whose disks are in dir, so that backups of an
// empty disk do not expire those of the lost one.
func renewLineage(dir string) error {
	var identity struct {
		ID      string           `json:"id"`
		Lineage string           `json:"lineage"`
		Disks   map[string]int64 `json:"disks,omitempty"`
	}
	if text, err := os.ReadFile(filepath.Join(dir, persist.IdentityFile)); err == nil && json.Unmarshal(text, &identity) == nil {
		identity.Lineage = uuid.NewString()
		return writeJSON(dir, persist.IdentityFile, identity)
	}
	return nil // without a readable file, the VM has no identity to keep
}

// unlistedDisks returns the disks in data that neither its manifest nor the allocation's spec lists:
// those that were attached and detached in place, or that a live migration brought.
func (r *record) unlistedDisks(data string, contents *manifest) (all []berthv1.PersistentDisk) {
	if len(contents.Disks) == 0 {
		return nil // without a manifest, nothing is recycled
	}
	for _, task := range persist.DiskTasks(data) {
		files, _ := persist.DiskFiles(persist.DiskDir(data, task)) // unreadable disks stay where they are
		for _, file := range files {
			d := berthv1.PersistentDisk{Task: task}
			d.Name, _ = persist.SplitDiskFile(file)
			if !slices.ContainsFunc(contents.Disks, d.SameName) && !slices.ContainsFunc(r.Disks, d.SameName) {
				all = append(all, d)
			}
		}
	}
	return all
}
