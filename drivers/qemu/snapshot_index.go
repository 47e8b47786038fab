package qemu

import (
	"context"
	"slices"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/snapshot"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

const indexFile = "snapshots.json"

func (t *task) snapshots() (*snapshot.Index, error) { return snapshotsOf(t.spec) }

func snapshotsOf(spec *drivers.Task) (*snapshot.Index, error) {
	index := &snapshot.Index{}
	_, err := stateDir(homeDir(spec)).read(indexFile, index)
	return index, err
}

func (t *task) saveSnapshotIndex(index *snapshot.Index) error {
	return stateDir(homeDir(t.spec)).write(indexFile, index)
}

// committedSnapshot returns the index and the named snapshot, which must be committed.
func (t *task) committedSnapshot(name string) (*snapshot.Index, *snapshot.Entry, error) {
	index, err := t.snapshots()
	if err != nil {
		return nil, nil, err
	}
	e := index.Find(name)
	if e == nil || !e.Committed {
		return nil, nil, problem.New(problem.NotFound, "name", "the VM has no snapshot %q", name)
	}
	return index, e, nil
}

// pruneSnapshots removes uncommitted snapshots. The caller holds the operation lock.
func (t *task) pruneSnapshots(ctx context.Context, mon *qmp.Monitor) error {
	index, err := t.snapshots()
	if err != nil || !index.HasUncommitted() {
		return err
	}
	if err := snapshot.WaitJob(ctx, mon); err != nil {
		return err
	}
	r, err := t.started()
	if err != nil {
		return err
	}
	for _, e := range slices.Clone(index.List) {
		if e.Committed {
			continue
		}
		if err := snapshot.Delete(ctx, mon, qcow2Disks(r.Machine, false), e.Tag()); err != nil {
			return asProblem(ctx, err)
		}
		index.List = slices.DeleteFunc(index.List, func(other *snapshot.Entry) bool { return other == e })
	}
	return t.saveSnapshotIndex(index)
}

// recoverInterrupted cleans up after an agent crash: it resolves an interrupted hotplug and rolls
// back an interrupted snapshot.
func (t *task) recoverInterrupted(ctx context.Context, mon *qmp.Monitor) {
	if err := t.recoverHotplug(ctx, mon); err != nil && ctx.Err() == nil {
		t.d.log.Error("cannot resolve an interrupted hotplug", "task", t.id, "error", err)
	}
	if release, ok := t.tryAcquire(); ok { // otherwise the mirrors may be those of a new snapshot
		if err := t.closeSnapshotCopies(ctx, mon); err != nil && ctx.Err() == nil {
			t.d.log.Error("cannot end the copies of an interrupted snapshot", "task", t.id, "error", err)
		}
		release()
	}
	index, err := t.snapshots()
	if err != nil || !index.HasUncommitted() {
		return
	}
	release, err := t.acquire(ctx)
	if err != nil {
		return
	}
	defer release()
	if err := t.pruneSnapshots(ctx, mon); err != nil && ctx.Err() == nil {
		t.d.log.Error("cannot roll back an interrupted snapshot", "task", t.id, "error", err)
	}
}

// tryAcquire takes the operation lock if it is free.
func (t *task) tryAcquire() (release func(), ok bool) {
	select {
	case t.opLock <- struct{}{}:
		return func() { <-t.opLock }, true
	default:
		return nil, false
	}
}
