package disks

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const manifestFile = ".berth-disks.json"

// manifest lists the VM disks in a persistent directory with their images. It is stored in that
// directory, so it moves with the data.
type manifest struct {
	// Set identifies the directory across allocations.
	Set   string                   `json:"set"`
	Disks []berthv1.PersistentDisk `json:"disks"`
}

// readManifest returns the manifest in the directory data. If there is no valid one, it returns an
// empty manifest with the given Set, so that no disk is replaced.
func readManifest(data, set string) *manifest {
	f, err := os.OpenFile(filepath.Join(data, manifestFile), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return &manifest{Set: set}
	}
	defer f.Close()
	m := &manifest{}
	if json.NewDecoder(io.LimitReader(f, 1<<20)).Decode(m) != nil || slices.ContainsFunc(m.Disks, invalidName) {
		return &manifest{Set: set}
	}
	return m
}

func invalidName(d berthv1.PersistentDisk) bool { return strings.ContainsAny(d.Task+d.Name, "/\x00") }

func (m *manifest) update(data string, disks []berthv1.PersistentDisk) error {
	if slices.Equal(m.Disks, disks) {
		return nil
	}
	m.Disks = disks
	return writeJSON(data, manifestFile, m)
}

// applyImages moves disks to the bin if the spec no longer lists them or specifies another image.
// The driver then creates new ones. A disk that an earlier update replaced is restored when the
// spec specifies its image again, so reverting a job also reverts its disks.
func (m *Manager) applyImages(r *record, t *hook.Task) error {
	data := m.dataDir(r.ID)
	contents := readManifest(data, r.ID)
	for _, d := range slices.Concat(contents.Disks, r.unlistedDisks(data, contents)) {
		if slices.ContainsFunc(r.Disks, d.Satisfies) {
			continue
		}
		e := r.newBinEntry("removed from the job")
		if slices.ContainsFunc(r.Disks, d.SameName) {
			e.Reason = "replaced by a new image"
		}
		e.Single, e.Set = d, contents.Set
		if found, err := m.recycleDisk(e, data); err != nil {
			return err
		} else if found {
			t.Event(eventKind, fmt.Sprintf("disk %q was %s; it is in the recycle bin as %s", d.Name, e.Reason, e.ID))
		}
		if err := t.Fault("disk replaced"); err != nil {
			return err
		}
	}
	if err := contents.update(data, r.Disks); err != nil {
		return err
	}
	for _, e := range m.entries() {
		dir := persist.DiskDir(data, e.Single.Task)
		wanted := e.Set == contents.Set && e.proto().BelongsTo(t.Assigned) && slices.ContainsFunc(r.Disks, e.Single.Satisfies)
		if !wanted || m.binSource(e.ID) == nil || !isDir(dir) || persist.HasDisk(dir, e.Single.Name) {
			continue
		}
		if err := m.returnDisk(m.binData(e.ID), dir, e.Single.Name); err != nil {
			return err
		}
		t.Event(eventKind, fmt.Sprintf("disk %q was restored from the recycle bin", e.Single.Name))
	}
	return nil
}

// recycleDisk moves the disk e.Single from a persistent directory to the bin, if it exists.
func (m *Manager) recycleDisk(e *record, data string) (found bool, err error) {
	dir := persist.DiskDir(data, e.Single.Task)
	if !isDir(data) || !isDir(dir) || !persist.HasDisk(dir, e.Single.Name) {
		return false, nil
	}
	detached, err := persist.Detach(dir, e.Single.Name)
	if err != nil {
		return true, err
	}
	return true, m.put(e, detached)
}

// returnDisk moves a single disk from a bin or staging directory into a task's disk directory.
func (m *Manager) returnDisk(from, to, name string) error {
	if err := persist.LinkDisk(from, to, name); err != nil {
		return err
	}
	return persist.Delete(m.cfg.Log, from, persist.Requested("a restore, which linked the disk into "+to))
}

// collectReplaced moves the disks that a driver has replaced, as in a restore from a backup, to the bin.
func (m *Manager) collectReplaced(r *record) error {
	dirs := m.strayDisks(r)
	for _, d := range r.Disks {
		if dir := persist.DiskDir(m.dataDir(r.ID), d.Task); isDir(m.dataDir(r.ID)) && isDir(dir) {
			dirs[d.Task] = dir
		}
	}
	for task, dir := range dirs {
		for preserved, name := range persist.Preserved(dir) {
			e := r.newBinEntry(reasonRestored)
			e.Single = berthv1.PersistentDisk{Task: task, Name: name}
			if err := m.put(e, preserved); err != nil {
				return err
			}
		}
	}
	return nil
}
