package qemu

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/migration"
	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// A move to another pool is a mirror job that has the name of its target node. The job's state is
// the only record of the move, so the move survives an agent restart. A job that has concluded
// without an error has switched the disk to its target.

// MirrorVolume implements drivers.VolumeUser.
func (d *Driver) MirrorVolume(ctx context.Context, id string, to drivers.Volume) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	if isState, err := t.moveState(ctx, to, false); isState {
		return err
	}
	mon, done, err := t.openDisks(ctx)
	if err != nil {
		return err
	}
	defer done()
	var job string
	err = d.withVolume(ctx, id, &to, func(u *updater, backend *machine.Part) error {
		current := u.r.Machine.Part(backend.ID).Volume
		if current.ID == backend.Volume.ID {
			return nil
		}
		if err := t.checkIOThreads(ctx, u.r); err != nil {
			return err
		}
		job = backend.Volume.Node()
		return startMirror(ctx, mon, current, backend)
	})
	if err != nil || job == "" {
		return err
	}
	return asProblem(ctx, awaitMirror(ctx, mon, job, "ready", "concluded")) // the lock is free meanwhile
}

// startMirror starts copying a volume to the backend, unless that copy is in progress.
func startMirror(ctx context.Context, mon *qmp.Monitor, from *machine.AttachedVolume, backend *machine.Part) error {
	target := backend.Volume.Node()
	if jobs, err := query.Jobs(ctx, mon, target); err != nil || len(jobs) > 0 && jobs[0].Error == "" {
		return err
	}
	if err := closeOtherCopies(ctx, mon, from); err != nil {
		return err
	}
	err := runCommands(ctx, mon, backend.OpenVolume())
	if err == nil {
		err = mon.Run(ctx, "blockdev-mirror", map[string]any{
			"job-id": target, "device": machine.NodeOf(backend.ID), "replaces": from.Node(), "target": target,
			"sync": "full", "copy-mode": "write-blocking", "auto-dismiss": false,
		}, nil)
	}
	if err != nil {
		return errors.Join(err, closeOtherCopies(ctx, mon, from))
	}
	return nil
}

// awaitMirror waits until a mirror job is in one of the states.
func awaitMirror(ctx context.Context, mon *qmp.Monitor, job string, states ...string) error {
	return query.Until(ctx, 200*time.Millisecond, func() (bool, error) {
		jobs, err := query.Jobs(ctx, mon, job)
		switch {
		case err != nil:
			return false, err
		case len(jobs) == 0:
			return false, problem.New(problem.Unavailable, "", "copying the volume was cancelled")
		case jobs[0].Error != "":
			return false, problem.New(problem.Unavailable, "", "copying the volume failed: %s", jobs[0].Error)
		}
		return slices.Contains(states, jobs[0].Status), nil
	})
}

// SwitchVolume implements drivers.VolumeUser.
func (d *Driver) SwitchVolume(ctx context.Context, id string, to drivers.Volume) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	if isState, err := t.moveState(ctx, to, true); isState {
		return err
	}
	_, done, err := t.openDisks(ctx) // the mirror of a stopped VM ends with its QEMU
	if err != nil {
		return err
	}
	defer done()
	if err := d.MirrorVolume(ctx, id, to); err != nil {
		return err
	}
	return d.withVolume(ctx, id, &to, func(u *updater, backend *machine.Part) error {
		if u.r.Machine.Part(backend.ID).Volume.ID != backend.Volume.ID {
			job := backend.Volume.Node()
			jobs, err := query.Jobs(ctx, u.mon, job)
			if err == nil && len(jobs) > 0 && jobs[0].Status == "ready" {
				err = u.mon.Run(ctx, "job-complete", map[string]string{"id": job}, nil)
			}
			if err == nil {
				err = awaitMirror(ctx, u.mon, job, "concluded")
			}
			if err != nil {
				return err
			}
			u.r.Machine.SwitchVolume(backend)
			if err := u.t.dir.write(recordFile, u.r); err != nil {
				return err
			}
			u.t.setVolume(to)
			u.t.watchers.emit("volume " + to.Name + " has moved")
		}
		return closeOtherCopies(ctx, u.mon, backend.Volume)
	})
}

// closeOtherCopies stops the mirrors of a volume, and removes the nodes and secrets of all copies
// but the given one.
func closeOtherCopies(ctx context.Context, mon *qmp.Monitor, keep *machine.AttachedVolume) error {
	err := query.Until(ctx, 20*time.Millisecond, func() (bool, error) {
		jobs, err := query.Jobs(ctx, mon, keep.NodePrefix())
		for _, j := range jobs {
			if j.Concluded() {
				err = errors.Join(err, mon.Run(ctx, "job-dismiss", map[string]string{"id": j.ID}, nil))
			} else { // fails if the job is already finishing
				_ = mon.Run(ctx, "block-job-cancel", map[string]any{"device": j.ID, "force": true}, nil)
			}
		}
		return len(jobs) == 0, err
	})
	if err != nil {
		return err
	}
	isOther := func(name string) bool {
		return strings.HasPrefix(name, keep.NodePrefix()) && !strings.HasPrefix(name, keep.Node())
	}
	nodes, err := query.BlockNodes(ctx, mon)
	for _, n := range nodes {
		if err == nil && isOther(n.Name) {
			err = mon.Run(ctx, "blockdev-del", map[string]string{"node-name": n.Name}, nil)
		}
	}
	var objects []struct{ Name string }
	if err == nil {
		err = mon.Run(ctx, "qom-list", map[string]string{"path": "/objects"}, &objects)
	}
	for _, o := range objects {
		if err == nil && isOther(o.Name) {
			err = mon.Run(ctx, "object-del", map[string]string{"id": o.Name}, nil)
		}
	}
	return err
}

// mirroredVolumes returns the volumes that a live migration copies: those in local pools.
func mirroredVolumes(m *machine.Machine) (all []migration.Disk) {
	for _, v := range m.Volumes() {
		if id := machine.DiskID(v.Disk); !v.Shared {
			all = append(all, migration.Disk{Export: id, Node: machine.NodeOf(id), Image: v.Node()})
		}
	}
	return all
}

func hasSharedVolume(m *machine.Machine) bool {
	return slices.ContainsFunc(m.Volumes(), func(v *machine.AttachedVolume) bool { return v.Shared })
}

// checkVolumesMigratable refuses a VM with a volume that can neither be reached nor be copied.
func checkVolumesMigratable(m *machine.Machine) error {
	for _, v := range m.Volumes() {
		if v.ReadOnly && !v.Shared {
			return problem.New(problem.Unsupported, "config.disk", "the read-only volume %q is stored on this node", v.Name).
				WithRemedy("detach it, or move it to a shared pool")
		}
	}
	return nil
}

// checkSameVolumes refuses an incoming VM whose volumes differ from those that this node has opened.
func checkSameVolumes(local, source *machine.Machine) error {
	for _, v := range source.Volumes() {
		p := local.Part(machine.DiskID(v.Disk))
		if p != nil && (p.Volume == nil || p.Volume.Shared != v.Shared || v.Shared && p.Volume.ID != v.ID) {
			return problem.New(problem.Conflict, "config.disk", "volume %q is being moved to another pool", v.Name).
				WithRemedy("migrate when the move has finished")
		}
	}
	return nil
}
