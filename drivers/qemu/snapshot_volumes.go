package qemu

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var _ drivers.VolumeSnapshotter = (*Driver)(nil)

// SnapshotWith implements drivers.VolumeSnapshotter.
func (d *Driver) SnapshotWith(ctx context.Context, id string, req *drivers.SnapshotRequest, with *drivers.SnapshotVolumes) (bool, error) {
	t, mon, done, err := d.lockForSnapshot(ctx, id)
	if err != nil {
		return false, err
	}
	defer done()
	index, err := t.snapshots()
	if err != nil {
		return false, err
	}
	if e := index.Find(req.Name); e != nil && e.ID == with.ID {
		e.Committed = false
		err = t.saveSnapshotIndex(index)
	} else if e != nil && e.Committed {
		err = errSnapshotExists(req.Name)
	}
	if err == nil {
		err = t.pruneSnapshots(ctx, mon)
	}
	if err != nil {
		return false, err
	}
	r, err := t.started()
	if err != nil {
		return false, err
	}
	if with.MemoryFile != "" {
		if err := t.checkMemorySavable(ctx, mon, r, with.MemoryFile); err != nil {
			return false, err
		}
	}
	if slices.ContainsFunc(r.Machine.Disks(), func(d machine.AttachedDisk) bool { return !d.ReadOnly }) {
		_, err := t.takeSnapshot(ctx, mon, req, with)
		return true, err
	}
	if r.Config.GetTpm() && stateVolumeOf(t.latest) == nil {
		return false, problem.New(problem.Unsupported, "config.state_volume", "the snapshot would lack the VM's TPM state, which is only on its node").
			WithRemedy("set state_volume in the VM's config; the VM keeps running")
	}
	if err := t.atOneInstant(ctx, mon, req.Consistent, with, func() error { return nil }); err != nil {
		return false, asProblem(ctx, err)
	}
	if !berthv1.IsRound(with.ID) { // rounds would displace all other events
		t.watchers.emit("snapshot " + req.Name)
	}
	return false, nil
}

// atOneInstant calls saveOwn, and has the pools take their part of the snapshot unless with is nil. The caller
// holds the operation lock.
func (t *task) atOneInstant(ctx context.Context, mon *qmp.Monitor, consistent bool, with *drivers.SnapshotVolumes, saveOwn func() error) (err error) {
	save := saveOwn
	if with != nil {
		var jobs []string
		if !t.stopped() {
			defer func() {
				cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), qmpTimeout)
				defer cancel()
				err = errors.Join(err, t.closeSnapshotCopies(cleanupCtx, mon))
			}()
			if jobs, err = t.fillSnapshotCopies(ctx, mon, with.Copies); err != nil {
				return err
			}
		}
		save = func() error {
			return whilePaused(ctx, mon, func() error {
				err := saveState(ctx, t.latest, false)
				for _, job := range jobs {
					if err == nil { // without force, this ends a ready mirror with a complete copy
						err = mon.Run(ctx, "block-job-cancel", map[string]string{"device": job}, nil)
					}
				}
				for _, job := range jobs {
					if err == nil {
						err = awaitMirror(ctx, mon, job, "concluded")
					}
				}
				if err == nil {
					err = saveOwn()
				}
				if err == nil {
					err = t.snapshotImages(ctx, mon, with)
				}
				if err == nil {
					err = with.Take(!t.stopped())
				}
				if err != nil || with.MemoryFile == "" {
					return err
				}
				return t.saveMemory(ctx, mon, with.MemoryFile)
			})
		}
	}
	if consistent {
		return t.whileFrozen(ctx, save)
	}
	return save()
}

// snapshotCopy returns the copy that a snapshot makes of a volume.
func snapshotCopy(v *machine.AttachedVolume) *machine.AttachedVolume {
	return &machine.AttachedVolume{Disk: v.Disk, ID: v.ID + "+snapshot"}
}

// fillSnapshotCopies mirrors volumes to their copies while the guest runs, and returns the jobs when they are ready.
func (t *task) fillSnapshotCopies(ctx context.Context, mon *qmp.Monitor, copies []drivers.Volume) (jobs []string, err error) {
	r, err := t.started()
	if err == nil {
		err = t.closeSnapshotCopies(ctx, mon)
	}
	if err != nil {
		return nil, err
	}
	for _, to := range copies {
		from, err := attachedVolume(r.Machine, to.Name)
		if err != nil {
			return nil, err
		}
		target := machineVolume(&to)
		target.ID, target.Thick = snapshotCopy(from).ID, false
		backend, err := machine.VolumeBackend(&berthv1.QemuDisk{Name: from.Disk, Cache: "none", Discard: proto.Bool(true)}, target, isBuffered(target))
		if err == nil {
			err = startMirror(ctx, mon, from, backend)
		}
		if err != nil {
			return nil, err
		}
		jobs = append(jobs, backend.Volume.Node())
	}
	for _, job := range jobs {
		if err := awaitMirror(ctx, mon, job, "ready"); err != nil {
			return nil, err
		}
	}
	return jobs, nil
}

// closeSnapshotCopies ends the mirrors of a snapshot, and closes their targets.
func (t *task) closeSnapshotCopies(ctx context.Context, mon *qmp.Monitor) error {
	r, err := t.started()
	if err != nil || len(r.Machine.Volumes()) == 0 {
		return err
	}
	nodes, err := query.BlockNodes(ctx, mon)
	for _, v := range r.Machine.Volumes() {
		for _, n := range nodes {
			if n.Name == snapshotCopy(v).Node() {
				err = errors.Join(err, closeOtherCopies(ctx, mon, v))
			}
		}
	}
	return err
}

// RevertWith implements drivers.VolumeSnapshotter.
func (d *Driver) RevertWith(ctx context.Context, id, name string, ownDisks bool, removed drivers.Devices, commit *drivers.Commit, replace func() error) error {
	return d.revert(ctx, id, &revertRequest{name: name, ownDisks: ownDisks, removed: removed, replaceVolumes: replace, commit: commit})
}

// SnapshotParts implements drivers.VolumeSnapshotter.
func (d *Driver) SnapshotParts(_ context.Context, id string) (map[string]drivers.SnapshotPart, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	index, err := t.snapshots()
	if err != nil {
		return nil, err
	}
	parts := map[string]drivers.SnapshotPart{}
	for _, e := range index.List {
		parts[e.Name] = drivers.SnapshotPart{ID: e.ID, Disks: e.Disks}
	}
	return parts, nil
}
