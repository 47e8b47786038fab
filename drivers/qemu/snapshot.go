package qemu

import (
	"context"
	"errors"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// A snapshot lies inside of the machine's qcow2 images, one in each under the same name,
// with the memory in the first. What is promised of it is in a file beside them
// (snapshotIndex): one that an agent's death has interrupted is taken back by the next.

// Snapshot implements drivers.Snapshotter.
func (d *Driver) Snapshot(ctx context.Context, id string, req *drivers.SnapshotRequest) (*drivers.Snapshot, error) {
	if !snapshotName.MatchString(req.Name) {
		return nil, problem.New(problem.Invalid, "name", "%q is no name of a snapshot", req.Name).
			WithRemedy("use at most 63 letters, digits, dots, hyphens and underscores, the first a letter or digit")
	}
	t, mon, done, err := d.holdDisks(ctx, id)
	if err != nil {
		return nil, err
	}
	defer done()
	disks, err := t.snapshotDisks()
	if err != nil {
		return nil, err
	}
	if err := t.mend(ctx, mon); err != nil {
		return nil, err
	}
	return t.snapshot(ctx, mon, disks, req)
}

// holdDisks gives a running task whose disks nobody else copies, moves or changes, and whose
// turn it is, until done is called.
func (d *Driver) holdDisks(ctx context.Context, id string) (t *task, mon *qmp.Monitor, done func(), err error) {
	if t, err = d.task(id); err != nil {
		return nil, nil, nil, err
	}
	unlock, err := t.lockDisks()
	if err != nil {
		return nil, nil, nil, err
	}
	release, err := t.take(ctx)
	if err != nil {
		unlock()
		return nil, nil, nil, err
	}
	done = func() {
		release()
		t.look()
		unlock()
	}
	if mon, err = t.monitor(ctx); err != nil {
		done()
		return nil, nil, nil, err
	}
	return t, mon, done, nil
}

// snapshot takes one; the caller has the turn.
func (t *task) snapshot(ctx context.Context, mon *qmp.Monitor, disks []snapshotDisk, req *drivers.SnapshotRequest) (*drivers.Snapshot, error) {
	index, err := t.snapshots()
	if err != nil {
		return nil, err
	}
	if index.find(req.Name) != nil {
		return nil, problem.New(problem.Conflict, "name", "there is a snapshot %q already", req.Name).WithRemedy("delete it, or use another name")
	}
	r, err := t.dir.record()
	if err != nil || r == nil {
		return nil, errors.Join(err, notFound(t.id))
	}
	if req.Memory {
		if err := memoryMayLeave(r); err != nil {
			return nil, err
		}
	}
	e := &keptSnapshot{Snapshot: drivers.Snapshot{
		Name: req.Name, Description: req.Description, At: time.Now(), Memory: req.Memory, Consistent: req.Consistent,
	}}
	if r.Machine != nil {
		e.Type = r.Machine.Type
	}
	index.List = append(index.List, e)
	if err := t.keepSnapshots(index); err != nil {
		return nil, err
	}
	if err := t.make(ctx, mon, disks, e); err != nil {
		after, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
		defer cancel()
		return nil, errors.Join(asProblem(ctx, err), t.mend(after, mon))
	}
	if e.Bytes, err = stateSize(ctx, mon, disks, e.tag()); err != nil {
		t.d.log.Warn("the size of a snapshot", "task", t.id, "error", err)
	}
	e.Whole = true
	if err := t.keepSnapshots(index); err != nil {
		return nil, err
	}
	t.watch.tell("snapshot " + e.Name)
	s := e.Snapshot
	return &s, nil
}

// make has QEMU keep the state of all disks at one instant.
func (t *task) make(ctx context.Context, mon *qmp.Monitor, disks []snapshotDisk, e *keptSnapshot) error {
	if e.Memory {
		// What the guest has not written out yet is in the memory: nothing is to be frozen.
		return runJob(ctx, mon, "snapshot-save", map[string]any{
			"tag": e.tag(), "vmstate": disks[0].format, "devices": formatsOf(disks),
		})
	}
	var actions []any
	for _, d := range disks {
		actions = append(actions, map[string]any{
			"type": "blockdev-snapshot-internal-sync",
			"data": map[string]string{"device": d.node, "name": e.tag()},
		})
	}
	take := func() error { return mon.Run(ctx, "transaction", map[string]any{"actions": actions}, nil) }
	if e.Consistent {
		return t.whileFrozen(ctx, take)
	}
	return take()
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
		if e.Whole {
			all = append(all, &e.Snapshot)
		}
	}
	return all, nil
}

// DeleteSnapshot implements drivers.Snapshotter.
func (d *Driver) DeleteSnapshot(ctx context.Context, id string, name string) error {
	t, mon, done, err := d.holdDisks(ctx, id)
	if err != nil {
		return err
	}
	defer done()
	index, e, err := t.whole(name)
	if err != nil {
		return err
	}
	e.Whole = false
	if err := t.keepSnapshots(index); err != nil {
		return err
	}
	return t.mend(ctx, mon)
}

// Revert implements drivers.Snapshotter.
func (d *Driver) Revert(ctx context.Context, id string, name string) error {
	t, mon, done, err := d.holdDisks(ctx, id)
	if err != nil {
		return err
	}
	defer done()
	index, e, err := t.whole(name)
	if err != nil {
		return err
	}
	disks, err := t.snapshotDisks()
	if err != nil {
		return err
	}
	if err := checkSnapshotComplete(ctx, mon, disks, e); err != nil {
		return err
	}
	if err := dropAllMarks(ctx, mon); err != nil {
		return asProblem(ctx, err)
	}
	if !e.Memory {
		return t.startFrom(ctx, index, e)
	}
	r, err := t.update(func(r *record) { r.Paused, r.Why = false, "" })
	if err != nil {
		return err
	}
	if r.Machine != nil && e.Type != "" && r.Machine.Type != e.Type {
		return problem.New(problem.Conflict, "name", "the snapshot is of a machine %s, and this is a %s", e.Type, r.Machine.Type)
	}
	err = runJob(ctx, mon, "snapshot-load", map[string]any{"tag": e.tag(), "vmstate": disks[0].format, "devices": formatsOf(disks)})
	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		// The machine is neither the one nor the other now; its disks are the snapshot's.
		err = problem.New(problem.Unavailable, "", "the snapshot's memory could not be loaded, so the machine was started anew from its disks: %w", err)
		return errors.Join(err, t.startFrom(ctx, index, e))
	}
	t.watch.become(stateRunning, "back at snapshot "+name)
	return nil
}

// startFrom starts the machine anew from a snapshot's disks; the caller has the turn.
func (t *task) startFrom(ctx context.Context, index *snapshotIndex, e *keptSnapshot) error {
	index.Revert = e.Name
	return t.startAnew(ctx, index, "started anew from snapshot "+e.Name)
}

// startAnew starts the machine anew from the disks that the index says; the caller has the
// turn. From when it is written down, whoever starts the machine next brings them first.
func (t *task) startAnew(ctx context.Context, index *snapshotIndex, words string) error {
	if err := t.keepSnapshots(index); err != nil {
		return err
	}
	r, err := t.dir.record()
	if err != nil || r == nil {
		return errors.Join(err, notFound(t.id))
	}
	if err := t.putAway(ctx); err != nil {
		t.keep(nil)
		return err
	}
	if err := t.d.bringDisksBack(ctx, t.now); err != nil {
		t.keep(nil) // it finds that the machine has ended
		return err
	}
	r.Phase, r.Boot, r.Taps, r.Bound, r.Paused, r.Why = starting, bootID(), nil, nil, false, ""
	p, err := t.d.launch(ctx, t.now, r.Config, r, nil)
	t.keep(p)
	if err != nil {
		return asProblem(ctx, err)
	}
	t.watch.become(stateRunning, words)
	return nil
}

// snapshotDisk is a disk that snapshots are in.
type snapshotDisk struct {
	// node is the block node that a snapshot of disks alone is asked of. format is the one of the image, for those
	// with memory: QEMU that goes back to one by node makes that anew, and dies when it next drains it.
	node, format string
	path         string
}

// snapshotDisks are the disks that can be written to, the first for the memory.
func (t *task) snapshotDisks() ([]snapshotDisk, error) { return snapshotDisksOf(t.now) }

func snapshotDisksOf(spec *drivers.Task) ([]snapshotDisk, error) {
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
	var disks []snapshotDisk
	for i, disk := range configs {
		if disk.GetReadOnly() || i >= len(p.Disks) {
			continue
		}
		if p.Disks[i].Format != "qcow2" {
			return nil, problem.New(problem.Unsupported, "config.disk", "the disk %q is %s, and has no snapshots", disk.GetName(), p.Disks[i].Format).
				WithRemedy(`use format = "qcow2"`)
		}
		id := machine.DiskID(disk.GetName())
		disks = append(disks, snapshotDisk{node: machine.NodeOf(id), format: id, path: p.Disks[i].Path})
	}
	if len(disks) == 0 {
		return nil, problem.New(problem.Unsupported, "config.disk", "the machine has no disk that a snapshot could be kept in").
			WithRemedy("give it a disk of format qcow2")
	}
	return disks, nil
}

func formatsOf(disks []snapshotDisk) (nodes []string) {
	for _, d := range disks {
		nodes = append(nodes, d.format)
	}
	return nodes
}
