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

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/drivers/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const recordFile = "disks.json"

// record describes the persistent data of an allocation or of a bin entry. It is stored in a
// separate file, so that the data stays identifiable when the agent's store is lost.
type record struct {
	ID        string    `json:"id"`
	Namespace string    `json:"namespace,omitempty"`
	Job       string    `json:"job,omitempty"`
	Group     string    `json:"group,omitempty"`
	Index     uint32    `json:"index,omitempty"`
	Created   time.Time `json:"created,omitzero"`
	// NamespaceID and JobRevision are Job.namespace_id and Job.create_revision.
	NamespaceID string `json:"namespace_id,omitempty"`
	JobRevision uint64 `json:"job_revision,omitempty"`
	// Retention is stateful.recycle; nil for the default.
	Retention *time.Duration           `json:"retention,omitempty"`
	Disks     []berthv1.PersistentDisk `json:"disks,omitempty"`
	Shared    []sharedDir              `json:"shared,omitempty"`
	// CopiedTo is the allocation that received a copy.
	CopiedTo string `json:"copied_to,omitempty"`
	// Discard is set when an operator has deleted the data.
	Discard bool `json:"discard,omitempty"`

	allocState
	binState
}

// allocState is the part of a record that applies until the allocation is deleted.
type allocState struct {
	// Attached is set once the data is ready for the allocation's tasks.
	Attached bool `json:"attached,omitempty"`
	// RanBefore is set if the allocation had already run when it was assigned, as after a snapshot restore.
	RanBefore  bool `json:"ran_before,omitempty"`
	StartEmpty bool `json:"start_empty,omitempty"`
	// Recreate allows the next start to create disks again whose files were lost.
	Recreate bool `json:"recreate,omitempty"`
	// RestoreID and RestoreDisk describe the content of restoreDir. RestoreDisk is zero for all disks.
	RestoreID   string                 `json:"restore_id,omitempty"`
	RestoreDisk berthv1.PersistentDisk `json:"restore_disk,omitzero"`
}

// binState is the part of a record that applies in the recycle bin.
type binState struct {
	Reason   string    `json:"reason,omitempty"`
	Expires  time.Time `json:"expires,omitzero"`
	Orphaned bool      `json:"orphaned,omitempty"`
	// Single is set if the entry is one VM disk. Set identifies the manifest that listed the disk.
	Single berthv1.PersistentDisk `json:"single,omitzero"`
	Set    string                 `json:"set,omitempty"`
}

// sharedDir is a task's directory on shared storage.
type sharedDir struct {
	Storage string `json:"storage"`
	Place   string `json:"place"`
	Alloc   string `json:"alloc"`
}

// describe fills in the fields that follow from the allocation and its job.
func (r *record) describe(o *Owner) {
	a := o.Alloc
	r.ID, r.Namespace, r.Job, r.Group, r.Index = a.GetId(), a.GetNamespace(), a.GetJob(), a.GetGroup(), a.GetIndex()
	r.Created, r.NamespaceID, r.JobRevision = a.GetCreateTime().AsTime(), o.Job.GetNamespaceId(), o.Job.GetCreateRevision()
	g := o.Job.GroupNamed(r.Group)
	r.Retention, r.Disks, r.Shared = nil, g.PersistentDisks(), nil
	if d, explicit := g.DiskRetention(); explicit {
		r.Retention = &d
	}
	for _, t := range g.GetTasks() {
		if name := t.SharedStorage(); name != "" {
			place := storage.Place(tenancy.Scope(r.Namespace, r.NamespaceID), r.Job, r.Group, r.Index, t.GetName())
			r.Shared = append(r.Shared, sharedDir{name, place, r.ID})
		}
	}
}

// expiry returns the expiry time of data that has been unused since the given time.
func (r *record) expiry(since time.Time) time.Time {
	if r.Retention != nil {
		return since.Add(*r.Retention)
	}
	return since.Add(berthv1.DefaultDiskRetention)
}

// cause returns the justification for deleting a bin entry. The cause is not valid until the entry
// has expired or was discarded.
func (r *record) cause() persist.Cause {
	if r.Discard {
		return persist.Requested("berth recycle delete")
	}
	return persist.Expired(r.Expires)
}

func (r *record) proto() *berthv1.RetainedDisk {
	d := &berthv1.RetainedDisk{
		Id: r.ID, Namespace: r.Namespace, Job: r.Job, Group: r.Group, Index: r.Index, Task: r.Single.Task, Disk: r.Single.Name,
		Reason: r.Reason, CreateTime: timestamppb.New(r.Created), Orphaned: r.Orphaned, CopiedTo: r.CopiedTo, NamespaceId: r.NamespaceID,
	}
	if !r.Expires.IsZero() {
		d.ExpireTime = timestamppb.New(r.Expires)
	}
	return d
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

func (r *record) write(dir string) error {
	b, err := json.Marshal(r)
	if err == nil && !exists(filepath.Join(dir, recordFile)) {
		err = persist.MkdirAll(dir, 0o700)
	}
	if err == nil {
		err = atomicfile.Write(filepath.Join(dir, recordFile), b, 0o600, atomicfile.SyncDir)
	}
	if err != nil {
		return fmt.Errorf("writing the disk record of %s: %w", r.ID, err)
	}
	return nil
}

// load returns the record of an allocation, or nil if it has no persistent data. It derives
// the record from the job if none is stored yet.
func (m *Manager) load(o *Owner) *record {
	r := readRecord(m.privateDir(o.id()))
	if o.Job.KeepsDisks(o.Alloc.GetGroup()) || r == nil && o.Job == nil && m.hasData(&record{ID: o.id()}) {
		r = cmp.Or(r, &record{})
		r.describe(o)
	}
	if r != nil {
		r.CopiedTo = cmp.Or(r.CopiedTo, o.MovedTo)
	}
	return r
}

func (m *Manager) save(r *record) error { return r.write(m.privateDir(r.ID)) }

// Track records that an allocation has persistent data. The runner calls it before and after an
// in-place update, which may make the group persistent or ephemeral.
func (m *Manager) Track(o *Owner) error {
	if !o.Job.KeepsDisks(o.Alloc.GetGroup()) || !o.Started || o.ended() {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.load(o)
	if !r.Attached && o.Job.KeepsLocalDisks(r.Group) {
		if err := m.createDataDir(r.ID); err != nil {
			return err
		}
	}
	r.Attached = true
	return m.save(r)
}

// Holds reports whether an allocation's directories contain persistent data.
func (m *Manager) Holds(o *Owner) bool {
	r := m.load(o)
	return r != nil && m.hasData(r)
}

func (m *Manager) hasData(r *record) bool {
	return exists(m.dataDir(r.ID)) || exists(m.restoreDir(r.ID)) || len(m.strayDisks(r)) > 0
}
