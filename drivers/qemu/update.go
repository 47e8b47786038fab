package qemu

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/config"
	"github.com/berthd/berth/drivers/internal/grant"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Stats implements drivers.StatsReader. A suspended VM reports zero usage.
func (d *Driver) Stats(_ context.Context, id string) (*drivers.Stats, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	stats := &drivers.Stats{Time: time.Now()}
	if !t.group.Exists() {
		return stats, nil
	}
	s, err := t.group.Stats()
	if err != nil {
		return nil, unavailable("reading the VM's resource usage", err)
	}
	stats.CPUTime, stats.MemoryBytes, stats.PIDs = s.CPUTime, s.MemoryBytes, s.PIDs
	return stats, nil
}

// PageOut implements drivers.Pager. A suspended VM has no memory.
func (d *Driver) PageOut(ctx context.Context, id string, keep uint64) (drivers.Residency, error) {
	t, err := d.task(id)
	if err != nil || !t.group.Exists() {
		return drivers.Residency{}, err
	}
	return grant.PageOut(ctx, t.group, keep)
}

// Update implements drivers.Updater. It applies every change that is possible without a restart.
func (d *Driver) Update(ctx context.Context, t *drivers.Task) error {
	vm, err := d.task(t.ID)
	if err != nil {
		return err
	}
	if err := vm.checkNotExited(); err != nil {
		return err
	}
	release, err := vm.acquire(ctx)
	if err != nil {
		return err
	}
	defer vm.recheck()
	defer release()
	vm.latest = t
	if vm.stopped() {
		return nil // the agent restarts the task to apply a new config
	}
	r, err := vm.dir.record()
	if err != nil || r == nil || r.Machine == nil {
		return err
	}
	var mon *qmp.Monitor
	if r.Phase != phaseSuspended {
		if mon, err = vm.monitor(ctx); err == nil {
			err = vm.resolveHotplug(ctx, mon, r) // the record is accurate from here on
		}
		if err != nil {
			return asProblem(ctx, err)
		}
	}
	next, err := decode(t)
	if err != nil {
		return err
	}
	// A change that cannot be prepared, such as a missing image, must not cause a restart just
	// because the limits changed too. In that case apply only the limits.
	updateErr := vm.updateTo(ctx, t, r, mon, next)
	if updateErr == nil || ctx.Err() != nil || problem.Is(updateErr, problem.Conflict) || proto.Equal(config.Live(r.Config, next), r.Config) {
		return asProblem(ctx, updateErr)
	}
	if err := vm.updateTo(ctx, t, r, mon, r.Config); err != nil {
		return asProblem(ctx, updateErr)
	}
	return problem.New(problem.Conflict, "", "%w", updateErr)
}

// updater applies a task's new definition to its running VM. It records each completed step, so
// that a restarted agent can perform the rest.
type updater struct {
	t    *task
	spec *drivers.Task
	r    *record
	mon  *qmp.Monitor
	// config is the running config with the task's live fields applied.
	config   *berthv1.QemuConfig
	prepared *prepared
	// want is the VM that config describes. steps are the changes that produce it.
	want  *machine.Machine
	steps []machine.Step
	// pending describes the steps that could not be applied yet, with the reasons.
	pending []string
}

// updateTo applies the grant and the live fields of a config to the VM.
func (t *task) updateTo(ctx context.Context, spec *drivers.Task, r *record, mon *qmp.Monitor, next *berthv1.QemuConfig) error {
	u := &updater{t: t, spec: spec, r: r, mon: mon, config: config.Live(r.Config, next)}
	if err := u.plan(ctx); err != nil {
		return err
	}
	u.prepared.For = configHash(next)
	if len(u.pending) > 0 { // a disk could not be prepared
		u.prepared.For = configHash(u.config)
	}
	if r.Phase != phaseSuspended {
		return u.run(ctx)
	}
	if len(u.steps)+len(u.pending) == 0 && u.want.MemoryMiB == r.Machine.GuestMiB() {
		return nil // the rest is applied when the VM resumes
	}
	return problem.New(problem.Conflict, "", "the VM is suspended; the change is applied when it resumes")
}

// plan prepares new files and computes the steps.
func (u *updater) plan(ctx context.Context) (err error) {
	if u.prepared, err = u.prepareMissing(ctx); err != nil {
		return err
	}
	in, err := u.t.d.input(ctx, u.spec, u.config, u.prepared)
	if err != nil {
		return err
	}
	in.Hardware = u.r.Hardware
	in.Hardware.Type = "" // no step depends on it, and QEMU may have been replaced by one that lacks it
	if u.want, err = machine.Build(*in); err != nil {
		return err
	}
	u.steps, err = machine.Change(u.r.Machine, u.want)
	return err
}

// prepareMissing prepares the files that a running VM lacks. It does not touch existing disks, which
// QEMU has open, and keeps a medium whose image is no longer available. A new disk that cannot be
// created is left pending and removed from u.config, so that the other changes still apply.
func (u *updater) prepareMissing(ctx context.Context) (_ *prepared, err error) {
	t, c, running := u.spec, u.config, u.r
	prep := u.t.d.newPreparer(t, c, nil)
	if prep.vmIdentity, err = identityOf(t); err != nil {
		return nil, err
	}
	if _, err := stateDir(t.Dirs.State).read(preparedFile, &prep.result); err != nil {
		return nil, err
	}
	if err := prep.open(); err != nil {
		return nil, err
	}
	existing, media := prep.result.Disks, prep.result.Cdroms
	prep.result.Disks, prep.result.Cdroms = nil, nil
	disks, err := disksOf(c)
	if err != nil {
		return nil, err
	}
	for i, disk := range disks {
		at := slices.IndexFunc(existing, func(p preparedDisk) bool { return p.Name == disk.GetName() })
		if at >= 0 && running.Machine.Part(machine.DiskID(disk.GetName())) != nil {
			prep.result.Disks = append(prep.result.Disks, existing[at])
		} else if err := prep.prepareDisk(ctx, disk, i); err != nil {
			if ctx.Err() != nil || running.Machine.Part(machine.DiskID(disk.GetName())) != nil {
				return nil, err
			}
			u.pending = append(u.pending, "disk "+disk.GetName()+" is not plugged in: "+err.Error())
			c.Disks = slices.DeleteFunc(c.Disks, func(d *berthv1.QemuDisk) bool { return d.GetName() == disk.GetName() })
		}
	}
	same := func(a, b *berthv1.QemuCdrom) bool { return proto.Equal(a, b) }
	if err := prep.prepareCdroms(ctx); err != nil {
		if !slices.EqualFunc(c.GetCdroms(), running.Config.GetCdroms(), same) {
			return nil, err
		}
		prep.result.Cdroms = media
	}
	return &prep.result, nil
}

// run applies the plan. Memory is reclaimed before the limits shrink, and added after they grow.
func (u *updater) run(ctx context.Context) error {
	if u.want.MemoryMiB < u.r.Machine.GuestMiB() {
		if err := u.resizeBalloon(ctx); err != nil {
			return err
		}
	}
	if err := u.t.group.Set(u.t.d.limits(u.spec, u.want)); err != nil {
		return problem.New(problem.Unavailable, "resources", "changing the VM's resource limits: %w", err)
	}
	if err := u.updateTaps(); err != nil {
		return err
	}
	if err := u.bindDevices(); err != nil {
		return err
	}
	if err := u.applySteps(ctx); err != nil {
		return err
	}
	if err := u.resizeBalloon(ctx); err != nil {
		return err
	}
	u.r.Machine.Settle(u.want)
	if err := errors.Join(rankForOOM(u.spec, u.r.PID), placeThreads(ctx, u.mon, u.r.PID, u.r.Machine, u.spec.Standby)); err != nil {
		return err
	}
	return u.finish()
}

// finish records the resulting VM, including devices that the guest has not released.
func (u *updater) finish() error {
	actual := proto.CloneOf(u.config)
	for _, disk := range u.r.Config.GetDisks() {
		if id := machine.DiskID(disk.GetName()); u.want.Part(id) == nil && u.r.Machine.Part(id) != nil {
			actual.Disks = append(actual.Disks, disk)
		}
	}
	for _, nic := range u.r.Config.GetNics() {
		if id := machine.NicID(nic.GetName()); u.want.Part(id) == nil && u.r.Machine.Part(id) != nil {
			actual.Nics = append(actual.Nics, nic)
		}
	}
	u.r.Config = actual
	if err := u.t.dir.write(preparedFile, u.prepared); err != nil {
		return err
	}
	if err := u.t.dir.write(recordFile, u.r); err != nil {
		return err
	}
	if err := u.releaseUnused(); err != nil {
		return err
	}
	if len(u.pending) > 0 {
		return problem.New(problem.Conflict, "", "%s", strings.Join(u.pending, "; "))
	}
	return nil
}
