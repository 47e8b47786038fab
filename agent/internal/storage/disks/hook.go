package disks

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// eventKind is the type of this hook's task events.
	eventKind = "disk"
	// callTimeout limits a call to the servers, which wait for a few seconds themselves.
	callTimeout = 15 * time.Second
	// busyPause separates the calls during a wait.
	busyPause = 100 * time.Millisecond
)

// Name implements hook.Hook.
func (*Manager) Name() string { return eventKind }

// FailureEvent implements hook.EventNamer.
func (*Manager) FailureEvent() string { return "waiting for its disk" }

// Setup opens the volume of the allocation's instance. Every failure is retried: an instance
// waits for its data rather than start without it.
func (m *Manager) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	o := m.cfg.Owner(t.ID)
	o.Job = t.Job // the allocation may be updated concurrently
	if !t.Job.HasInstanceVolume(t.Group.GetName()) {
		err := m.keepLent(o, t.Group)
		if err == nil {
			err = m.guardEphemeral(o, t.Group)
		}
		return hook.Result{}, hook.Transient(err)
	}
	r, err := m.resume(o, t)
	if r == nil && err == nil {
		err = m.open(ctx, o, t)
	}
	return hook.Result{}, hook.Transient(err)
}

// keepLent is resume for an allocation whose group has become ephemeral while it ran.
func (m *Manager) keepLent(o *Owner, g *berthv1.Group) error {
	if !o.Started {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.load(o); r != nil && r.Volume != "" && m.volumes.Find(image(r.Volume)) == nil {
		if err := m.volumes.Lend(image(r.Volume), m.dataDir(r.ID)); err != nil {
			return err
		}
		return m.guardAgain(r.ID, g)
	}
	return nil
}

// resume prepares an allocation that already has its data, without a server. It returns nil for any other.
func (m *Manager) resume(o *Owner, t *hook.Task) (*record, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.load(o)
	switch {
	case r.Volume == "" && (m.hasData(r) || (o.Started || m.guarding(r.ID) && !t.Group.Leased()) && !r.Attached): // from an earlier release, or from an ephemeral version
		if err := m.attachOwn(o, r); err != nil {
			return nil, err
		}
	case !r.Attached:
		return nil, nil
	case t.Group.Leased():
	case r.Volume == "" || problem.Is(m.volumes.Find(image(r.Volume)), problem.NotFound):
		return nil, nil
	default: // the agent may have crashed after a Teardown
		if err := m.volumes.Lend(image(r.Volume), m.dataDir(r.ID)); err != nil {
			return nil, err
		}
	}
	if err := m.guardAgain(r.ID, t.Group); err != nil {
		return nil, err
	}
	return r, m.checkLost(r, t)
}

// attachOwn lets an allocation continue with data that is not a volume yet. Run makes it one.
func (m *Manager) attachOwn(o *Owner, r *record) error {
	if r.Attached {
		return nil
	}
	if o.Job.KeepsLocalDisks(r.Group) {
		if err := m.createDataDir(r.ID); err != nil {
			return err
		}
	}
	r.Attached = true
	defer m.ScheduleReport()
	return m.save(r)
}

// open has the servers bring the instance's volume to this node, and prepares it for the allocation.
func (m *Manager) open(ctx context.Context, o *Owner, t *hook.Task) error {
	resp, err := m.ask(ctx, t, nil)
	if err != nil {
		return err
	}
	r, err := m.take(o, t, resp)
	if err != nil {
		return err
	}
	if err := t.Fault("disk taken"); err != nil {
		return err
	}
	if err := m.guardVolume(o, t.Group); err != nil {
		return err
	}
	emptied, err := m.prepareDisks(r, t, resp, !t.Group.GetStateful().GetStickyDisk() && !o.Started)
	if err == nil && len(emptied) > 0 {
		_, err = m.ask(ctx, t, emptied)
	}
	if err != nil {
		return err
	}
	if reason := resp.GetVolume().GetState().GetInstance().GetEmptyReason(); reason != "" && !resp.GetReceives() {
		t.Event(eventKind, "starting with empty disks: "+reason)
		m.cfg.Log.Warn("an instance starts with empty disks", "alloc", t.ID, "reason", reason)
	} else if t.Assigned.GetPreviousAlloc() != "" {
		t.Progress(eventKind, "using volume "+resp.GetVolume().GetName())
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r.Attached = true
	if err := m.save(r); err != nil {
		return err
	}
	return m.checkLost(r, t)
}

// ask calls OpenInstanceVolume until the volume is no longer being created or copied.
func (m *Manager) ask(ctx context.Context, t *hook.Task, emptied []string) (*berthv1.OpenInstanceVolumeResponse, error) {
	for shown := ""; ; {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		resp, err := m.cfg.Servers.OpenInstanceVolume(call, &berthv1.OpenInstanceVolumeRequest{AllocId: t.ID, EmptiedIds: emptied})
		if cancel(); err == nil || problem.From(err).Field != "busy" {
			return resp, err
		}
		if reason := problem.From(err).Reason; reason != shown {
			shown = reason
			t.Progress(eventKind, reason)
		}
		if err := delay.Sleep(ctx, busyPause); err != nil {
			return nil, err
		}
	}
}

// take records an allocation's volume, and moves its content into the allocation's directory.
func (m *Manager) take(o *Owner, t *hook.Task, resp *berthv1.OpenInstanceVolumeResponse) (*record, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, x := m.load(o), resp.GetVolume().GetState()
	if !berthv1.ValidVolumeName(x.GetId()) {
		return nil, problem.New(problem.Invalid, "state.id", "invalid volume ID %.80q", x.GetId())
	}
	data, img := m.dataDir(r.ID), image(x.GetId())
	if r.Volume != "" && r.Volume != img.ID {
		if err := m.dropVolume(o, r); err != nil {
			return nil, err
		}
	}
	if !isDir(data) {
		_ = os.Remove(data) // a task may have put a file or a link there; otherwise Lend fails
	}
	r.Volume, r.Shared, r.Attached = img.ID, nil, false
	for _, d := range x.GetInstance().GetShared() {
		r.Shared = append(r.Shared, sharedDir{d.GetStorage(), d.GetPath(), d.GetHolder(), d.GetTask()})
	}
	if err := errors.Join(m.save(r), persist.MkdirAll(filepath.Dir(data), 0o755)); err != nil {
		return nil, err
	}
	var err error
	switch {
	case t.Group.Leased():
	case resp.GetReceives():
		if err = m.volumes.Wrap(img, data); err == nil {
			err = m.createDataDir(r.ID)
		}
	default:
		err = m.volumes.Lend(img, data)
	}
	if problem.Is(err, problem.NotFound) {
		return nil, problem.New(problem.Unavailable, "", "the node does not have the data of volume %s", resp.GetVolume().GetName()).
			WithRemedy("restore it from %s or from a backup, or run berth alloc start-empty %s", problem.Command("berth recycle list"), t.ID)
	} else if err != nil {
		return nil, err
	}
	return r, m.writeNote(r.note(o))
}

// dropVolume takes a volume away from an allocation that gets another. The caller holds m.mu.
func (m *Manager) dropVolume(o *Owner, r *record) error {
	img, data := image(r.Volume), m.dataDir(r.ID)
	if o.Started && m.guarding(r.ID) { // the content was lost, and running tasks control whatever has taken its place
		return m.volumes.Abandon(img, data)
	}
	if err := m.unguard(o, r); err != nil {
		return err
	}
	return m.volumes.Reclaim(img, data)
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

// Recover records the data of a running allocation, in case its record is missing or outdated.
func (m *Manager) Recover(_ context.Context, t *hook.Task) error { return m.Track(m.cfg.Owner(t.ID)) }

// Track records that an allocation has persistent data. The runner calls it before and after an
// in-place update, which may make the group persistent or ephemeral.
func (m *Manager) Track(o *Owner) error {
	if !o.Job.HasInstanceVolume(o.Alloc.GetGroup()) || !o.Started || o.Ended {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.load(o); r.Volume != "" || r.Attached {
		return m.save(r)
	}
	return m.attachOwn(o, m.load(o))
}

// Teardown returns the allocation's volume to its pool, before the servers learn that it is free.
func (m *Manager) Teardown(_ context.Context, a *hook.Alloc) error {
	o := m.cfg.Owner(a.ID)
	if o == nil || !exists(filepath.Join(m.privateDir(a.ID), recordFile)) {
		return nil // Release follows
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.load(o); r != nil && r.Volume != "" {
		return m.giveBack(o, r)
	}
	return nil // the runner schedules a report once the allocation has ended
}

// giveBack completes the volume of an allocation whose tasks have exited, and takes it out of the allocation's
// directory. The caller holds m.mu.
func (m *Manager) giveBack(o *Owner, r *record) error {
	img, data := image(r.Volume), m.dataDir(r.ID)
	if m.volumes.Borrower(img) == data {
		if err := m.seal(o, r); err != nil {
			return err
		}
	}
	if err := m.unguard(o, r); err != nil {
		return err
	}
	return m.volumes.Reclaim(img, data)
}

// Release takes an allocation's persistent data out of its directories, after which they may be removed. collected is
// true if the servers garbage-collected the allocation. Otherwise they do not know it, and may not know its volume.
func (m *Manager) Release(o *Owner, collected bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.load(o)
	if r == nil {
		return nil
	}
	if !collected {
		defer m.ScheduleReport()
	}
	if r.Volume != "" {
		if err := m.giveBack(o, r); err != nil || !isDir(m.dataDir(r.ID)) && len(m.strayDisks(r)) == 0 && !m.hasGuardedDisks(r.ID) {
			return err
		}
		r.Volume, r.Shared = "", nil // the volume has lost track of these files
	}
	if collected {
		r.Reason, r.Expires = cmp.Or(o.Alloc.GetDesiredReason(), "the allocation ended"), r.expiry()
	}
	return m.adoptAlloc(o, r, true)
}
