package disks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// eventKind is the type of this hook's task events.
const eventKind = "disk"

// Name implements hook.Hook.
func (*Manager) Name() string { return eventKind }

// FailureEvent implements hook.EventNamer.
func (*Manager) FailureEvent() string { return "waiting for its disk" }

// Setup gives the allocation the disks of its instance. Every failure is retried: an instance
// waits for its data rather than start without it.
func (m *Manager) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	if !t.Job.KeepsDisks(t.Group.GetName()) {
		return hook.Result{}, nil
	}
	return hook.Result{}, hook.Transient(m.setup(ctx, t))
}

// Recover records the data of a running allocation, in case its record is missing or outdated.
func (m *Manager) Recover(_ context.Context, t *hook.Task) error { return m.Track(m.cfg.Owner(t.ID)) }

// Teardown leaves the data in place, and schedules a report of it.
func (m *Manager) Teardown(_ context.Context, a *hook.Alloc) error {
	if exists(filepath.Join(m.privateDir(a.ID), recordFile)) {
		m.scheduleScan()
	}
	return nil
}

func (m *Manager) setup(ctx context.Context, t *hook.Task) error {
	o := m.cfg.Owner(t.ID)
	o.Job = t.Job // the allocation may be updated concurrently
	if err := m.claimShared(ctx, o, t); err != nil {
		return err
	}
	if err := m.takeRestored(ctx, o, t); err != nil {
		return err
	}
	remote, err := m.prepareLocal(o, t)
	if err != nil {
		return err
	}
	if remote != nil {
		if err := m.fetchRemote(ctx, t, remote); err != nil {
			return err
		}
	}
	if err := t.Fault("disk taken"); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.load(o)
	if r.Attached {
		return m.checkLost(r, t)
	}
	if err := m.rekeyEntry(r.ID); err != nil {
		return err
	}
	if !t.Group.GetStateful().GetStickyDisk() && !o.Started {
		if err := m.applyImages(r, t); err != nil {
			return err
		}
	}
	m.scheduleScan()
	r.Attached = true
	if err := m.save(r); err != nil {
		return err
	}
	return m.checkLost(r, t)
}

// remoteDisks describes an allocation's disks that are not on this node.
type remoteDisks struct {
	// required is set if the disks are known to have existed, even if the servers have no record
	// of them.
	required bool
	// disk is the ID of a bin entry to restore. It is the allocation's own ID if the allocation had
	// the disks before a snapshot restore; the disks of its predecessors are then outdated.
	disk string
}

// prepareLocal creates the allocation's persistent directory, unless its disks must be fetched from
// another node.
func (m *Manager) prepareLocal(o *Owner, t *hook.Task) (remote *remoteDisks, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.load(o)
	if !r.Attached {
		r.RanBefore = r.RanBefore || o.Alloc.Ran() && !o.Started
		if err := m.save(r); err != nil {
			return nil, err
		}
	}
	switch {
	case t.Group.Leased() || exists(m.dataDir(r.ID)):
	case len(m.strayDisks(r)) > 0, o.Alloc.GetIncoming() && !r.RanBefore && !o.Started: // a live migration brings the disks
		err = m.createDataDir(r.ID)
	case r.StartEmpty:
		err = m.startEmpty(t, "requested with berth alloc start-empty")
	case o.Started:
		err = m.startEmpty(t, "the allocation's data directory was removed while it ran")
	default:
		return m.inherit(o, t)
	}
	return nil, err
}

// inherit takes over the disks of the allocation's most recent predecessor on this node, skipping
// predecessors that never ran. It returns a non-nil remoteDisks if the disks must be fetched.
func (m *Manager) inherit(o *Owner, t *hook.Task) (*remoteDisks, error) {
	var lineage []string
	for p := o; p != nil; p = m.cfg.Owner(p.Alloc.GetPreviousAlloc()) {
		if p != o && !p.ended() {
			return nil, errStillRunning(p.id())
		}
		src, err := m.source(p.id())
		if err == nil && src.isCurrent(lineage) {
			return nil, m.take(src, t)
		}
		if err != nil && p != o && !problem.Is(err, problem.NotFound) && !problem.Is(err, problem.Denied) {
			return nil, err
		}
		lineage = append(lineage, p.id())
		r := m.load(p)
		required := err == nil || r != nil && r.RanBefore
		if !required && !p.ran() && p.Alloc.GetPreviousAlloc() != "" {
			continue
		}
		if orphan := berthv1.NewestOrphan(m.binEntriesWithData(t.Job.GetNamespaceId()), p.Alloc, lineage); orphan != nil {
			return nil, m.take(m.binSource(orphan.GetId()), t)
		}
		if required && p == o {
			return &remoteDisks{required: true, disk: o.id()}, nil
		}
		if required || p.ran() {
			return &remoteDisks{required: required}, nil
		}
		return nil, m.createDataDir(t.ID) // a new instance
	}
	return &remoteDisks{}, nil
}

func (m *Manager) take(src *source, t *hook.Task) error {
	if err := persist.Move(src.data, m.dataDir(t.ID)); err != nil {
		return err
	}
	t.Event(eventKind, "took over the disks of allocation "+src.ID+" on this node")
	return nil
}

// fetchRemote copies the disks from the node that has them.
func (m *Manager) fetchRemote(ctx context.Context, t *hook.Task, remote *remoteDisks) error {
	stream, err := m.cfg.Fetch(ctx, t.ID, remote.disk)
	switch {
	case problem.Is(err, problem.NotFound) && remote.required:
		return fmt.Errorf("the instance has disks, but no node reports them; see berth recycle list, or run berth alloc start-empty %s", t.ID)
	case problem.Is(err, problem.NotFound):
		return m.startEmpty(t, problem.From(err).Reason)
	case err != nil:
		return err
	}
	defer stream.Close()
	limit := int64(min(t.Group.GetDiskMib(), 1<<40)) << 20
	if t.Group.HasPersistentDisks() {
		limit = 0 // no limit: VM disks are sized separately, and images and snapshots need extra space
	}
	part := filepath.Join(m.allocDir(t.ID), "data.part")
	if err := receive(ctx, stream, part, limit, func(message string) { t.Progress(eventKind, message) }); err != nil {
		return err
	}
	if err := t.Fault("disk fetched"); err != nil {
		return err
	}
	return persist.Move(part, m.dataDir(t.ID))
}

func (m *Manager) startEmpty(t *hook.Task, reason string) error {
	t.Event(eventKind, "starting with empty disks: "+reason)
	m.cfg.Log.Warn("an instance starts with empty disks", "alloc", t.ID, "reason", reason)
	return m.createDataDir(t.ID)
}

// createDataDir creates an empty persistent directory, which tasks of any user can write to, unless
// the allocation has one.
func (m *Manager) createDataDir(id string) error {
	if exists(m.dataDir(id)) {
		return nil
	}
	empty := filepath.Join(m.allocDir(id), "data.new")
	if err := errors.Join(persist.MkdirAll(filepath.Dir(m.dataDir(id)), 0o755), os.MkdirAll(empty, 0o700), os.Chmod(empty, 0o777)); err != nil {
		return err
	}
	return persist.Move(empty, m.dataDir(id))
}
