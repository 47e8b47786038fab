package disks

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const recordFile = "disks.json"

// record describes the persistent data of an allocation. It is stored in a separate file, so that the data stays
// identifiable when the agent's store is lost.
type record struct {
	ID        string    `json:"id"`
	Namespace string    `json:"namespace,omitempty"`
	Job       string    `json:"job,omitempty"`
	Group     string    `json:"group,omitempty"`
	Index     uint32    `json:"index,omitempty"`
	Created   time.Time `json:"created,omitzero"`
	// NamespaceID is Job.namespace_id.
	NamespaceID string `json:"namespace_id,omitempty"`
	// Retention is stateful.recycle; nil for the default.
	Retention *time.Duration           `json:"retention,omitempty"`
	Disks     []berthv1.PersistentDisk `json:"disks,omitempty"`
	// Volume is the ID of the instance's volume. It is empty until the servers have named one, or data that the
	// allocation already had has become one.
	Volume string      `json:"volume,omitempty"`
	Shared []sharedDir `json:"shared,omitempty"`
	// CopiedTo is the allocation that received a copy.
	CopiedTo string `json:"copied_to,omitempty"`
	// Attached is set once the data is ready for the allocation's tasks.
	Attached bool `json:"attached,omitempty"`
	// Recreate allows the next start to create disks again whose files were lost.
	Recreate bool `json:"recreate,omitempty"`

	binState
}

// sharedDir is a task's directory on shared storage.
type sharedDir struct {
	Storage string `json:"storage"`
	Place   string `json:"place"`
	// Alloc is SharedDirectory.holder.
	Alloc string `json:"alloc"`
	// Task is empty in the records of earlier releases.
	Task string `json:"task,omitempty"`
}

// describe fills in the fields that follow from the allocation and its job.
func (r *record) describe(o *Owner) {
	a := o.Alloc
	r.ID, r.Namespace, r.Job, r.Group, r.Index = a.GetId(), a.GetNamespace(), a.GetJob(), a.GetGroup(), a.GetIndex()
	r.Created, r.NamespaceID = a.GetCreateTime().AsTime(), o.Job.GetNamespaceId()
	g := o.Job.GroupNamed(r.Group)
	r.Retention, r.Disks = nil, g.PersistentDisks()
	if d, explicit := g.DiskRetention(); explicit {
		r.Retention = &d
	}
	if r.Volume != "" {
		return
	}
	if r.Shared = nil; !r.Attached && !o.Started {
		return
	}
	for _, t := range g.GetTasks() { // an earlier release has started the allocation, with these paths
		if name := t.SharedStorage(); name != "" {
			place := persist.Place(tenancy.Scope(r.Namespace, r.NamespaceID), r.Job, r.Group, r.Index, t.GetName())
			r.Shared = append(r.Shared, sharedDir{name, place, r.ID, t.GetName()})
		}
	}
}

// expiry returns the expiry time of data that goes to the recycle bin now.
func (r *record) expiry() time.Time {
	if r.Retention != nil {
		return time.Now().Add(*r.Retention)
	}
	return time.Now().Add(berthv1.DefaultDiskRetention)
}

// readRecord returns the record in dir, or nil. A damaged record is returned without details, so
// that its data is kept and reported.
func readRecord(dir string) *record {
	b, err := os.ReadFile(filepath.Join(dir, recordFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	r := &record{}
	if err != nil || json.Unmarshal(b, r) != nil {
		r = &record{binState: binState{Reason: "unreadable record"}}
	}
	r.ID = filepath.Base(dir)
	return r
}

// load returns the record of an allocation, or nil if it has no persistent data. It derives
// the record from the job if none is stored yet.
func (m *Manager) load(o *Owner) *record {
	r := readRecord(m.privateDir(o.id()))
	if r != nil && r.Volume == "" && r.Created.IsZero() { // the record is damaged, but the loan names the volume
		for _, id := range m.volumes.Noted() {
			if m.volumes.Borrower(image(id)) == m.dataDir(r.ID) {
				r.Volume, r.Attached, r.Reason = id, true, ""
			}
		}
	}
	if o.Job.HasInstanceVolume(o.Alloc.GetGroup()) || r == nil && o.Job == nil && m.hasData(&record{ID: o.id()}) {
		r = cmp.Or(r, &record{})
		r.describe(o)
	}
	if r != nil {
		r.CopiedTo = cmp.Or(r.CopiedTo, o.MovedTo)
	}
	return r
}

func (m *Manager) save(r *record) error {
	path := filepath.Join(m.privateDir(r.ID), recordFile)
	b, err := json.Marshal(r)
	if err == nil && !exists(path) {
		err = persist.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err == nil {
		err = atomicfile.Write(path, b, 0o600, atomicfile.SyncDir)
	}
	if err != nil {
		return fmt.Errorf("writing the disk record of %s: %w", r.ID, err)
	}
	return nil
}

// Holds reports whether an allocation's directories contain persistent data, or the record of some on shared storage.
func (m *Manager) Holds(o *Owner) bool {
	r := m.load(o)
	return r != nil && (m.hasData(r) || len(r.Shared) > 0)
}

func (m *Manager) hasData(r *record) bool {
	return exists(m.dataDir(r.ID)) || exists(m.restoreDir(r.ID)) || len(m.strayDisks(r)) > 0 || m.hasGuardedDisks(r.ID)
}

// Home returns drivers.Dirs.Home for a task on shared storage, once Setup has succeeded. The result does not depend on
// the agent's store, which a running VM can outlast.
func (m *Manager) Home(alloc string, t *berthv1.Task) string {
	if r := readRecord(m.privateDir(alloc)); r != nil {
		for _, s := range r.Shared {
			if s.Task == t.GetName() && s.Storage == t.SharedStorage() {
				return s.Place
			}
		}
	}
	return ""
}
