package disks

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Releases up to feature level 4 kept an instance's data in the directory of its last allocation, and had a recycle bin
// on each node:
//
//	allocs/<id>/data.restore   data from the bin, for the allocation's successor
//	recycle/<id>/data          data in the bin, next to its record
//
// Each such directory becomes a volume with the ID that it had. Its note is written first, and the data moves by one
// rename, or not at all while it is in use. Any step can be repeated. A group that becomes persistent while it runs gets
// its volume in the same way.

// binState is the part of a record that describes data in the recycle bin.
type binState struct {
	Reason   string    `json:"reason,omitempty"`
	Expires  time.Time `json:"expires,omitzero"`
	Orphaned bool      `json:"orphaned,omitempty"`
	// Discard is set if an operator has deleted the data.
	Discard bool `json:"discard,omitempty"`
	// Single is set if the entry is one VM disk. Set identifies the manifest that listed the disk.
	Single berthv1.PersistentDisk `json:"single,omitzero"`
	Set    string                 `json:"set,omitempty"`
}

func (m *Manager) restoreDir(id string) string { return filepath.Join(m.allocDir(id), "data.restore") }
func (m *Manager) binDir(id string) string     { return filepath.Join(m.cfg.Dir, "recycle", id) }

// adoptEarlier makes volumes of the data that is not one yet. It waits until the servers can record them.
func (m *Manager) adoptEarlier(ctx context.Context) (failure error) {
	pending := exists(m.binDir(""))
	m.eachAlloc(func(o *Owner, r *record) { pending = pending || m.needsVolume(r) || o.Ended && m.hasData(r) })
	if !pending {
		return nil
	}
	if _, err := m.call(ctx, nil); err != nil {
		return err
	}
	failure = persist.Resume(m.binDir(""))
	for _, id := range subdirs(m.binDir("")) {
		failure = errors.Join(failure, m.adoptEntry(id))
	}
	_ = os.Remove(m.binDir("")) // unless an entry is left
	m.eachAlloc(func(o *Owner, r *record) { failure = errors.Join(failure, m.adoptAlloc(o, r, o.Ended)) })
	if failure != nil {
		m.cfg.Log.Warn("cannot make a volume of an instance's disks; retrying later", "error", failure)
	}
	return failure
}

func (m *Manager) needsVolume(r *record) bool {
	return r.Volume == "" && (m.hasData(r) || len(r.Shared) > 0) || exists(m.restoreDir(r.ID))
}

// freeID returns the preferred ID for a volume, or one that is derived from it if other data has that.
func (m *Manager) freeID(id, path string) string {
	for {
		img := image(id)
		if berthv1.ValidVolumeName(id) && (m.volumes.Path(img) == path || m.volumes.Find(img) != nil) {
			return id
		}
		id = uuid.NewSHA1(uuid.Nil, []byte(id)).String()
	}
}

// adoptAlloc makes a volume of the data in an allocation's directory. The caller holds m.mu.
func (m *Manager) adoptAlloc(o *Owner, r *record, ended bool) error {
	if staged := m.restoreDir(r.ID); exists(staged) {
		n := r.recycledNote("its restore was interrupted by an upgrade")
		if files, _ := persist.DiskFiles(staged); len(files) == 1 && len(r.Disks) > 0 {
			name, _ := persist.SplitDiskFile(files[0])
			n.Instance.Disk = &berthv1.InstanceDisk{Task: r.Disks[0].Task, Name: name}
		}
		if err := m.recycle(n, staged); err != nil {
			return err
		}
	}
	if data := m.dataDir(r.ID); m.needsVolume(r) {
		defer m.ScheduleReport()
		id := m.freeID(r.ID, data)
		if m.hasData(r) {
			if err := errors.Join(m.createDataDir(r.ID), m.volumes.Wrap(image(id), data)); err != nil {
				return err
			}
		}
		r.Volume = id
		if err := m.writeNote(r.note(o)); err != nil {
			return err
		}
		if err := m.save(r); err != nil {
			return err
		}
	}
	if !ended || r.Volume == "" {
		return nil
	}
	return m.giveBack(o, r)
}

// adoptEntry makes a volume of an entry in the node's recycle bin.
func (m *Manager) adoptEntry(id string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	dir := m.binDir(id)
	e, data := readRecord(dir), filepath.Join(dir, "data")
	if e == nil {
		e = &record{ID: id, binState: binState{Reason: "missing record"}}
	}
	e.Volume = m.freeID(id, "")
	n := e.note(nil)
	n.Provisional = !e.Orphaned
	if e.Single.Name != "" {
		n.Instance.Disk = asInstanceDisk(e.Single, e.Set)
	}
	var err error
	if exists(data) {
		err = m.recycle(n, data)
	} else if len(e.Shared) > 0 && e.Volume == id { // otherwise an earlier attempt has moved the data
		err = m.writeNote(n)
	}
	if err != nil {
		return err
	}
	atomicfile.Clean(dir)
	_ = os.Remove(filepath.Join(dir, recordFile)) // the next line reports that
	return os.Remove(dir)
}
