package disks

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/drivers/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// minRetention is the minimum time that data stays in the bin under the default retention. It
// applies when a job is purged long after it was stopped.
const minRetention = 24 * time.Hour

const reasonRestored = "replaced by a restore"

// newBinEntry returns a bin entry for data that is being removed from r's allocation.
func (r *record) newBinEntry(reason string) *record {
	return &record{
		ID: uuid.NewString(), Namespace: r.Namespace, NamespaceID: r.NamespaceID, Job: r.Job, Group: r.Group, Index: r.Index, Created: r.Created,
		binState: binState{Reason: reason, Expires: r.expiry(time.Now())},
	}
}

// retire sets the reason and the expiry time for the retained data of a terminated allocation.
func (r *record) retire(o *Owner) {
	const maxReason = 80
	r.Reason, r.Expires = "the allocation ended", r.expiry(o.Ended)
	if reason := []rune(o.Alloc.GetDesiredReason()); len(reason) > 0 {
		r.Reason = string(reason[:min(len(reason), maxReason)])
	}
	if o.Alloc.GetIncoming() && !o.ran() {
		r.Reason = "possibly incomplete: a live migration did not finish"
	}
	if r.CopiedTo != "" {
		r.Reason = "outdated copy: the instance moved"
	}
}

// Release moves an allocation's persistent data to the bin, after which its directories may be
// removed. collected is true if the servers garbage-collected the allocation. If it is false, the
// allocation is unknown to the servers, and the data is kept until an operator deletes it.
func (m *Manager) Release(o *Owner, collected bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.load(o)
	if r == nil || !m.hasData(r) && (len(r.Shared) == 0 || m.binSource(r.ID) != nil) {
		return nil
	}
	if err := m.seal(r, o.ran()); err != nil {
		return err
	}
	if collected && !r.Discard { // otherwise replaced disks stay in the directory and share its retention
		if err := m.collectReplaced(r); err != nil {
			return err
		}
	}
	r.retire(o)
	if floor := time.Now().Add(minRetention); r.Retention == nil && r.Expires.Before(floor) {
		r.Expires = floor
	}
	if !collected {
		r.Reason, r.Expires = "unknown to the servers", time.Time{}
		// Neither a canary nor the target of an unfinished migration has the instance's data.
		r.Orphaned = !o.Alloc.GetCanary() && (!o.Alloc.GetIncoming() || o.ran())
	}
	if err := m.rekeyEntry(r.ID); err != nil {
		return err
	}
	return m.put(r, m.dataDir(r.ID))
}

// rekeyEntry assigns a new ID to the bin entry of an allocation that a snapshot restore has
// assigned to this node again. The entry's directories on shared storage return to the allocation.
func (m *Manager) rekeyEntry(id string) error {
	e := m.entry(id)
	if e == nil {
		return nil
	}
	e.Shared = nil
	if err := e.write(m.binDir(id)); err != nil {
		return err
	}
	return persist.Move(m.binDir(id), m.binDir(uuid.NewString()))
}

// put adds an entry to the bin. The caller holds m.mu. The source directory may be absent if the
// entry represents directories on shared storage, which stay in place.
func (m *Manager) put(e *record, from string) error {
	m.scheduleScan()
	if err := e.write(m.binDir(e.ID)); err != nil || !exists(from) {
		return err
	}
	m.cfg.Log.Info("moving disks to the recycle bin", "id", e.ID, "instance", e.proto().Instance(), "reason", e.Reason)
	return persist.Move(from, m.binData(e.ID))
}

// entry returns the bin entry with the given id, or nil.
func (m *Manager) entry(id string) *record {
	if id != filepath.Base(id) || id[0] == '.' || !isDir(m.binDir(id)) {
		return nil
	}
	if e := readRecord(m.binDir(id)); e != nil {
		return e
	}
	return &record{ID: id, binState: binState{Reason: "missing record"}}
}

// entries returns the bin's entries, newest first.
func (m *Manager) entries() (all []*record) {
	for _, id := range subdirs(m.binDir("")) {
		if e := m.entry(id); e != nil {
			all = append(all, e)
		}
	}
	slices.SortStableFunc(all, func(a, b *record) int { return b.Created.Compare(a.Created) })
	return all
}

// binSource returns a bin entry that has data on this node, or nil.
func (m *Manager) binSource(id string) *source {
	if e := m.entry(id); e != nil && !e.Discard && exists(m.binData(id)) {
		return &source{e, m.binData(id), m.binDir(id)}
	}
	return nil
}

// binEntriesWithData describes the entries that have data on this node, except those whose recorded
// Job.namespace_id differs.
func (m *Manager) binEntriesWithData(namespaceID string) (all []*berthv1.RetainedDisk) {
	for _, e := range m.entries() {
		if m.binSource(e.ID) != nil && (e.NamespaceID == "" || e.NamespaceID == namespaceID) {
			all = append(all, e.proto())
		}
	}
	return all
}

// purge deletes the entries that have expired or were discarded.
func (m *Manager) purge() error {
	m.purging <- struct{}{}
	defer func() { <-m.purging }()
	err := persist.Resume(m.binDir(""))
	m.mu.Lock()
	entries := m.entries()
	m.mu.Unlock()
	for _, e := range entries {
		err = errors.Join(err, m.purgeEntry(e))
	}
	return err
}

func (m *Manager) purgeEntry(e *record) error {
	if !e.Discard && m.cfg.Owner(e.ID) != nil {
		return nil // a snapshot restore has reassigned the entry's allocation
	}
	cause := e.cause()
	for _, s := range e.Shared {
		if kept, err := m.purgeShared(s, cause); kept || err != nil {
			return err
		}
	}
	if cause.Valid() {
		return persist.Delete(m.cfg.Log, m.binDir(e.ID), cause)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !exists(m.binData(e.ID)) { // an allocation has taken the data, so only the record is left
		atomicfile.Clean(m.binDir(e.ID))
		_ = os.Remove(filepath.Join(m.binDir(e.ID), recordFile))
		_ = os.Remove(m.binDir(e.ID))
	}
	return nil
}

// purgeShared deletes a directory on shared storage if the cause is valid, and reports whether the
// directory is still retained. If another allocation has taken the lease, the directory belongs to
// that allocation and is not deleted.
func (m *Manager) purgeShared(s sharedDir, cause persist.Cause) (kept bool, err error) {
	root := m.cfg.Storage[s.Storage]
	if root == "" { // no longer configured on this node
		return !cause.Valid(), nil
	}
	if _, err := storage.Open(root, s.Storage); err != nil {
		return true, err
	}
	dir, holder := filepath.Join(root, s.Place), s.Alloc+"/"
	if kept, err = lease.LastHeldBy(dir, holder); !kept && err == nil {
		dir = aside(dir, s.Alloc)
		kept, err = lease.LastHeldBy(dir, holder)
	}
	if !cause.Valid() || err != nil {
		return kept, err
	}
	if err := persist.Resume(filepath.Dir(dir)); err != nil {
		return true, err
	}
	return false, lease.RemoveWith(root, dir, holder, func() error { return persist.Delete(m.cfg.Log, dir, cause) })
}
