package qemu

import (
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/internal/snapshot"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

var _ drivers.Qcow2User = (*Driver)(nil)

// SnapshotVolume implements drivers.Qcow2User.
func (d *Driver) SnapshotVolume(ctx context.Context, id string, v drivers.Volume, tag string) error {
	return d.editImage(ctx, id, &v, func(u *updater, disk snapshot.Disk) error {
		if taken, err := snapshot.Has(ctx, u.mon, disk, tag); taken || err != nil {
			return err
		}
		return u.t.frozenIfPossible(ctx, func() error { return snapshot.SaveDisks(ctx, u.mon, []snapshot.Disk{disk}, tag) })
	})
}

// DeleteVolumeSnapshot implements drivers.Qcow2User.
func (d *Driver) DeleteVolumeSnapshot(ctx context.Context, id string, v drivers.Volume, tag string) error {
	return d.editImage(ctx, id, &v, func(u *updater, disk snapshot.Disk) error {
		return snapshot.Delete(ctx, u.mon, []snapshot.Disk{disk}, tag)
	})
}

// editImage calls edit with the operation lock, once QEMU can change the snapshots of a volume.
func (d *Driver) editImage(ctx context.Context, id string, v *drivers.Volume, edit func(*updater, snapshot.Disk) error) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	return query.Until(ctx, time.Second, func() (done bool, _ error) {
		if r, err := t.started(); err != nil || r.Phase == phaseSuspended || t.checkNotExited() != nil {
			return true, err
		}
		err := d.withVolume(ctx, id, v, func(u *updater, backend *machine.Part) (err error) {
			attached := u.r.Machine.Part(backend.ID).Volume
			if attached.ID != backend.Volume.ID {
				return problem.New(problem.NotFound, "volume", "the VM uses another copy of volume %q", v.Name)
			}
			if done, err = imagesAreIdle(ctx, u.mon, u.r); !done || err != nil {
				return err
			}
			return edit(u, imageOf(attached))
		})
		return done, err
	})
}

// imagesAreIdle reports whether no block job keeps QEMU from changing its images. QEMU would abort if it wrote to one
// after it has sent the VM's memory, and before the supervisor has resumed the VM.
func imagesAreIdle(ctx context.Context, mon *qmp.Monitor, r *record) (bool, error) {
	if err := r.checkActive(); err != nil {
		return false, err
	}
	status, err := mon.Status(ctx)
	if err != nil {
		return false, err
	}
	if status == "postmigrate" && r.Paused {
		return false, problem.New(problem.Conflict, "", "the VM is paused after a cancelled migration").WithRemedy("resume it first")
	}
	if status == "postmigrate" || status == "finish-migrate" || status == "inmigrate" {
		return false, nil
	}
	jobs, err := query.Jobs(ctx, mon, "")
	return !slices.ContainsFunc(jobs, func(j query.Job) bool { return !j.Concluded() }), err
}

// checkActive returns an error if QEMU has not taken over the VM's disks. It would abort if it wrote a snapshot to one.
func (r *record) checkActive() error {
	if r.Inactive && r.Paused && r.Phase == phaseRunning {
		return problem.New(problem.Conflict, "", "the VM has been paused since it migrated, so its snapshots cannot change").WithRemedy("resume it first")
	}
	return nil
}

func imageOf(v *machine.AttachedVolume) snapshot.Disk {
	return snapshot.Disk{Name: v.Disk, Node: machine.NodeOf(machine.DiskID(v.Disk)), FormatNode: v.Node(), Path: v.Path}
}

// snapshotImages takes the internal snapshots of with.Qcow2. The caller holds the operation lock.
func (t *task) snapshotImages(ctx context.Context, mon *qmp.Monitor, with *drivers.SnapshotVolumes) error {
	r, err := t.started()
	if err != nil || len(with.Qcow2) == 0 {
		return err
	}
	var disks []snapshot.Disk
	for _, name := range with.Qcow2 {
		v, err := attachedVolume(r.Machine, name)
		if err != nil {
			return err
		}
		disks = append(disks, imageOf(v))
	}
	if idle, err := imagesAreIdle(ctx, mon, r); err != nil {
		return err
	} else if !idle {
		return problem.New(problem.Unavailable, "", "the VM's disks are busy").WithRemedy("try again")
	}
	return snapshot.SaveDisks(ctx, mon, disks, with.Tag)
}

// attachedVolume returns the disk that is on a named volume.
func attachedVolume(m *machine.Machine, name string) (*machine.AttachedVolume, error) {
	for _, v := range m.Volumes() {
		if v.Name == name {
			return v, nil
		}
	}
	return nil, problem.New(problem.Conflict, "", "the VM has not attached volume %q yet", name).WithRemedy("see the allocation's events")
}
