package qemu

import (
	"context"
	"errors"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/snapshot"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// This file implements drivers.Snapshotter on top of package snapshot. An index file next to the
// disks records which snapshots are committed, so that a restarted agent can roll back an
// interrupted one.

// Snapshot implements drivers.Snapshotter.
func (d *Driver) Snapshot(ctx context.Context, id string, req *drivers.SnapshotRequest) (*drivers.Snapshot, error) {
	if !snapshot.ValidName(req.Name) {
		return nil, problem.New(problem.Invalid, "name", "invalid snapshot name %q", req.Name).
			WithRemedy("use at most 63 letters, digits, dots, hyphens and underscores, starting with a letter or digit")
	}
	t, mon, done, err := d.lockForSnapshot(ctx, id)
	if err != nil {
		return nil, err
	}
	defer done()
	disks, err := t.snapshotDisks()
	if err != nil {
		return nil, err
	}
	if err := t.pruneSnapshots(ctx, mon); err != nil {
		return nil, err
	}
	return t.takeSnapshot(ctx, mon, disks, req)
}

// lockForSnapshot takes the disk lock and the operation lock of a running task, until done is
// called.
func (d *Driver) lockForSnapshot(ctx context.Context, id string) (t *task, mon *qmp.Monitor, done func(), err error) {
	if t, err = d.task(id); err != nil {
		return nil, nil, nil, err
	}
	unlock, err := t.lockDisks()
	if err != nil {
		return nil, nil, nil, err
	}
	release, err := t.acquire(ctx)
	if err != nil {
		unlock()
		return nil, nil, nil, err
	}
	done = func() {
		release()
		t.recheck()
		unlock()
	}
	if mon, err = t.monitor(ctx); err != nil {
		done()
		return nil, nil, nil, err
	}
	return t, mon, done, nil
}

// takeSnapshot creates and commits a snapshot. The caller holds the operation lock.
func (t *task) takeSnapshot(ctx context.Context, mon *qmp.Monitor, disks []snapshot.Disk, req *drivers.SnapshotRequest) (*drivers.Snapshot, error) {
	index, err := t.snapshots()
	if err != nil {
		return nil, err
	}
	if index.Find(req.Name) != nil {
		return nil, problem.New(problem.Conflict, "name", "snapshot %q already exists", req.Name).WithRemedy("delete it, or use another name")
	}
	r, err := t.dir.record()
	if err != nil || r == nil {
		return nil, errors.Join(err, notFound(t.id))
	}
	if req.Memory {
		if err := checkStateSavable(r); err != nil {
			return nil, err
		}
	}
	e := &snapshot.Entry{Snapshot: drivers.Snapshot{
		Name: req.Name, Description: req.Description, At: time.Now(), Memory: req.Memory, Consistent: req.Consistent,
	}}
	if r.Machine != nil {
		e.Type = r.Machine.Type
	}
	index.List = append(index.List, e)
	if err := t.saveSnapshotIndex(index); err != nil {
		return nil, err
	}
	if err := t.saveSnapshot(ctx, mon, disks, e); err != nil {
		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), qmpTimeout)
		defer cancel()
		return nil, errors.Join(asProblem(ctx, err), t.pruneSnapshots(cleanupCtx, mon))
	}
	if e.Bytes, err = snapshot.StateSize(ctx, mon, disks, e.Tag()); err != nil {
		t.d.log.Warn("cannot determine the snapshot's size", "task", t.id, "error", err)
	}
	e.Committed = true
	if err := t.saveSnapshotIndex(index); err != nil {
		return nil, err
	}
	t.watchers.emit("snapshot " + e.Name)
	s := e.Snapshot
	return &s, nil
}

// saveSnapshot makes QEMU snapshot all disks atomically.
func (t *task) saveSnapshot(ctx context.Context, mon *qmp.Monitor, disks []snapshot.Disk, e *snapshot.Entry) error {
	if e.Memory {
		// Unflushed data is part of the saved memory, so no freeze is needed.
		return snapshot.SaveVM(ctx, mon, disks, e.Tag())
	}
	save := func() error { return snapshot.SaveDisks(ctx, mon, disks, e.Tag()) }
	if e.Consistent {
		return t.whileFrozen(ctx, save)
	}
	return save()
}

// Snapshots implements drivers.Snapshotter.
func (d *Driver) Snapshots(_ context.Context, id string) ([]*drivers.Snapshot, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	index, err := t.snapshots()
	if err != nil {
		return nil, err
	}
	var all []*drivers.Snapshot
	for _, e := range index.List {
		if e.Committed {
			all = append(all, &e.Snapshot)
		}
	}
	return all, nil
}

// DeleteSnapshot implements drivers.Snapshotter.
func (d *Driver) DeleteSnapshot(ctx context.Context, id string, name string) error {
	t, mon, done, err := d.lockForSnapshot(ctx, id)
	if err != nil {
		return err
	}
	defer done()
	index, e, err := t.committedSnapshot(name)
	if err != nil {
		return err
	}
	e.Committed = false
	if err := t.saveSnapshotIndex(index); err != nil {
		return err
	}
	return t.pruneSnapshots(ctx, mon)
}

// Revert implements drivers.Snapshotter.
func (d *Driver) Revert(ctx context.Context, id string, name string) error {
	t, mon, done, err := d.lockForSnapshot(ctx, id)
	if err != nil {
		return err
	}
	defer done()
	index, e, err := t.committedSnapshot(name)
	if err != nil {
		return err
	}
	disks, err := t.snapshotDisks()
	if err != nil {
		return err
	}
	if err := snapshot.CheckComplete(ctx, mon, disks, e); err != nil {
		return asProblem(ctx, err)
	}
	if err := dropAllMarks(ctx, mon); err != nil {
		return asProblem(ctx, err)
	}
	if !e.Memory {
		return t.restartFromSnapshot(ctx, index, e)
	}
	r, err := t.update(func(r *record) { r.Paused, r.Why = false, "" })
	if err != nil {
		return err
	}
	if r.Machine != nil && e.Type != "" && r.Machine.Type != e.Type {
		return problem.New(problem.Conflict, "name", "the snapshot was taken with machine type %s, but the VM has type %s", e.Type, r.Machine.Type)
	}
	err = snapshot.LoadVM(ctx, mon, disks, e.Tag())
	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		// The VM's memory is now undefined, but the snapshot's disks are still usable.
		err = problem.New(problem.Unavailable, "", "cannot load the snapshot's memory, so the VM was restarted from the snapshot's disks: %w", err)
		return errors.Join(err, t.restartFromSnapshot(ctx, index, e))
	}
	t.watchers.setState(stateRunning, "reverted to snapshot "+name)
	return nil
}

// restartFromSnapshot boots the VM from a snapshot's disks. The caller holds the operation lock.
func (t *task) restartFromSnapshot(ctx context.Context, index *snapshot.Index, e *snapshot.Entry) error {
	index.Revert = e.Name
	return t.restartFrom(ctx, index, "restarted from snapshot "+e.Name)
}

// restartFrom boots the VM from the disks that index selects. Once the index is saved, any later
// start restores those disks first. The caller holds the operation lock.
func (t *task) restartFrom(ctx context.Context, index *snapshot.Index, event string) error {
	if err := t.saveSnapshotIndex(index); err != nil {
		return err
	}
	r, err := t.dir.record()
	if err != nil || r == nil {
		return errors.Join(err, notFound(t.id))
	}
	if err := t.releaseQEMU(ctx); err != nil {
		t.supervise(nil)
		return err
	}
	if err := t.d.applyPendingRestore(ctx, t.latest); err != nil {
		t.supervise(nil) // the supervisor detects that QEMU has exited
		return err
	}
	r.Phase, r.Boot, r.Taps, r.Bound, r.Paused, r.Why = phaseStarting, bootID(), nil, nil, false, ""
	p, err := t.d.launch(ctx, t.latest, r.Config, r, nil)
	t.supervise(p)
	if err != nil {
		return asProblem(ctx, err)
	}
	t.watchers.setState(stateRunning, event)
	return nil
}

// snapshotDisks returns the writable disks. The first one stores the memory.
func (t *task) snapshotDisks() ([]snapshot.Disk, error) { return snapshotDisksOf(t.latest) }

func snapshotDisksOf(spec *drivers.Task) ([]snapshot.Disk, error) {
	c, err := decode(spec)
	if err != nil {
		return nil, err
	}
	p := &prepared{}
	if _, err := stateDir(spec.Dirs.State).read(preparedFile, p); err != nil {
		return nil, err
	}
	configs, err := disksOf(c)
	if err != nil {
		return nil, err
	}
	var disks []snapshot.Disk
	for i, disk := range configs {
		if disk.GetReadOnly() || i >= len(p.Disks) {
			continue
		}
		if p.Disks[i].Format != "qcow2" {
			return nil, problem.New(problem.Unsupported, "config.disk", "disk %q has format %s, which does not support snapshots", disk.GetName(), p.Disks[i].Format).
				WithRemedy(`use format = "qcow2"`)
		}
		id := machine.DiskID(disk.GetName())
		disks = append(disks, snapshot.Disk{Node: machine.NodeOf(id), FormatNode: id, Path: p.Disks[i].Path})
	}
	if len(disks) == 0 {
		return nil, problem.New(problem.Unsupported, "config.disk", "the VM has no disk that can hold a snapshot").
			WithRemedy("add a qcow2 disk")
	}
	return disks, nil
}
