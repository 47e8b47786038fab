package qemu

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/drivers/qemu/internal/snapshot"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/hostproc"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Revert implements drivers.Snapshotter.
func (d *Driver) Revert(ctx context.Context, id string, name string) error {
	return d.revert(ctx, id, &revertRequest{name: name, ownDisks: true, memory: true})
}

// RevertDisks implements drivers.DiskReverter.
func (d *Driver) RevertDisks(ctx context.Context, id string, name string) error {
	return d.revert(ctx, id, &revertRequest{name: name, ownDisks: true})
}

type revertRequest struct {
	name string
	// ownDisks is set if the VM's own disks are in the snapshot. memory loads its memory, if it has any.
	ownDisks, memory bool
	// saved, unless nil, is memory that the volumes hold.
	saved *savedMemory
	// replaceVolumes, unless nil, reverts the volumes while the VM has no process.
	replaceVolumes func() error
	commit         *drivers.Commit
	removed        drivers.Devices
}

// revert checks everything that it can before it changes the VM.
func (d *Driver) revert(ctx context.Context, id string, req *revertRequest) error {
	t, done, err := d.lockTask(ctx, id)
	if err != nil {
		return err
	}
	defer done()
	if err := t.finishInterrupted(ctx); err != nil {
		return err
	}
	mon, closeDisks, err := t.openDisks(ctx)
	if err != nil {
		return err
	}
	closeDisks = sync.OnceFunc(closeDisks)
	defer closeDisks()
	r, err := t.started()
	if err != nil {
		return err
	}
	index, err := t.snapshots()
	if err != nil {
		return err
	}
	name, e := req.name, &snapshot.Entry{}
	var disks []snapshot.Disk
	if req.ownDisks {
		if index, e, err = t.committedSnapshot(name); err != nil {
			return err
		}
		if disks, err = t.revertedBy(ctx, mon, r.Machine, e, req); err != nil {
			return err
		}
		index.Revert, index.RevertDisks = e.Name, snapshot.Names(disks) // saved only by a restart
	}
	if req.saved != nil && !t.stopped() {
		if err := t.checkResumable(ctx, r.Machine, &req.saved.Entry, req.removed); err != nil {
			return err
		}
	}
	if err := dropAllMarks(ctx, mon); err != nil {
		return asProblem(ctx, err)
	}
	replaceVolumes := t.commitThen(index, req.commit, req.replaceVolumes)
	restart := func(memory *savedMemory) error {
		return t.restartFrom(ctx, index, "restarted from snapshot "+name, req.removed, replaceVolumes, memory)
	}
	switch {
	case t.stopped():
		closeDisks()
		return t.revertStopped(ctx, index, "reverted to snapshot "+name, replaceVolumes)
	case req.saved != nil:
		return t.restartFrom(ctx, index, "reverted to snapshot "+name, req.removed, replaceVolumes, req.saved)
	case !req.memory || !e.Memory:
		return restart(nil)
	}
	return t.resumeFrom(ctx, e, disks, restart)
}

// resumeFrom loads a snapshot's memory into a new QEMU, because a running one cannot change its machine type or
// its generation ID. restart is a call of restartFrom.
func (t *task) resumeFrom(ctx context.Context, e *snapshot.Entry, disks []snapshot.Disk, restart func(*savedMemory) error) error {
	if err := restart(&savedMemory{Entry: *e}); err != nil {
		return err
	}
	r, err := t.update(func(r *record) { r.Paused, r.Inactive = false, false }) // after a crash, the supervisor starts the vCPUs
	if err != nil {
		return err
	}
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	if err := snapshot.LoadVM(ctx, mon, disks, e.Tag()); ctx.Err() != nil {
		return ctx.Err()
	} else if err != nil {
		// The VM's memory is now undefined, but the snapshot's disks are still usable.
		err = problem.New(problem.Unavailable, "", "cannot load the snapshot's memory, so the VM was restarted from the snapshot's disks: %w", err)
		return errors.Join(err, restart(nil))
	}
	_, err = t.settleResume(r)
	err = errors.Join(err, growLive(ctx, mon, r.Machine), mon.Continue(ctx))
	t.watchers.setState(stateRunning, "reverted to snapshot "+e.Name)
	return asProblem(ctx, err)
}

// revertedBy returns the VM's own disks that a revert changes. A disk that was added since keeps its data, unless
// the guest would resume with a memory that does not know it.
func (t *task) revertedBy(ctx context.Context, mon *qmp.Monitor, m *machine.Machine, e *snapshot.Entry, req *revertRequest) ([]snapshot.Disk, error) {
	if e.ID != "" && req.replaceVolumes == nil {
		return nil, problem.New(problem.Conflict, "name", "snapshot %q includes volumes, which this request would not revert", e.Name).WithRemedy("upgrade the servers")
	}
	disks, err := snapshotDisks(m)
	if err != nil {
		return nil, err
	}
	resumes := req.memory && e.Memory && !t.stopped()
	if kept := slices.DeleteFunc(slices.Clone(disks), func(d snapshot.Disk) bool { return !e.MayInclude(d.Name) }); !resumes && len(kept) > 0 {
		disks = kept
	}
	if err := snapshot.CheckComplete(ctx, mon, disks, qcow2Disks(m, true), e); err != nil {
		return nil, asProblem(ctx, err)
	}
	if resumes {
		err = t.checkResumable(ctx, m, e, req.removed)
	} else if !t.stopped() && t.config.GetMachineVersion() == "" {
		err = t.checkMachineType(ctx, e)
	}
	return disks, err
}

// revertStopped is like restartFrom for a stopped VM, whose disks are not open.
func (t *task) revertStopped(ctx context.Context, index *snapshot.Index, event string, replaceVolumes func() error) error {
	err := t.renewGeneration()
	if index.Resume = ""; err == nil {
		err = t.saveSnapshotIndex(index)
	}
	if err == nil {
		err = t.revertVolumes(replaceVolumes)
	}
	if err == nil {
		err = t.redefineStopped(ctx)
	}
	if err == nil {
		t.watchers.emit(event)
	}
	return err
}

// revertVolumes calls replace, which may be nil, and lets the state volume prevail afterwards.
func (t *task) revertVolumes(replace func() error) error {
	if replace == nil {
		return nil
	}
	if err := distrustState(t.latest); err != nil {
		return err
	}
	return replace()
}

// growLive enlarges the disks that a revert has returned to an earlier size.
func growLive(ctx context.Context, mon *qmp.Monitor, m *machine.Machine) error {
	live, err := liveDisks(ctx, mon)
	for _, d := range m.Disks() {
		if err == nil && slices.ContainsFunc(live, func(l copyDisk) bool { return l.name == d.Name && l.size < d.Bytes }) {
			err = mon.Run(ctx, "block_resize", map[string]any{"node-name": machine.NodeOf(machine.DiskID(d.Name)), "size": d.Bytes}, nil)
		}
	}
	return err
}

// restartFrom boots the VM from the disks that index selects. Once the index is saved, any later
// start restores those disks first. It calls replaceVolumes, unless that is nil, while the VM has no process.
// If memory is not nil, the VM continues from its stream, or else stays paused, ready to load it from the disks. The
// caller holds the operation lock.
func (t *task) restartFrom(ctx context.Context, index *snapshot.Index, event string, removed drivers.Devices, replaceVolumes func() error, memory *savedMemory) error {
	r, err := t.started()
	if err == nil {
		err = t.renewGeneration()
	}
	if err != nil {
		return err
	}
	if index.Resume = ""; memory != nil {
		index.Resume = memory.Name
	}
	if err := t.saveSnapshotIndex(index); err != nil {
		return err
	}
	if err = t.releaseQEMU(ctx); err == nil {
		err = t.revertVolumes(replaceVolumes)
	}
	if err == nil {
		err = withLease(ctx, t.latest, nil, func(ctx context.Context) error {
			return withState(ctx, t.latest, func() error { return t.replaceDisks(ctx, r, memory) })
		})
	}
	if err != nil {
		t.supervise(nil) // the supervisor detects that QEMU has exited
		return err
	}
	for _, p := range slices.Clone(r.Machine.Parts) {
		if isRemoved(&p, removed) {
			r.Machine.Take(&machine.Step{Do: machine.Unplug, Part: p})
		}
	}
	var p *process
	paused := memory != nil && memory.stream == nil
	r.Resuming = memory != nil
	if r.resetForLaunch(paused); memory == nil || paused {
		p, err = t.d.launch(ctx, t.latest, r.Config, r, nil)
	} else {
		p, err = t.launchFrom(ctx, r, memory.stream)
	}
	t.supervise(p)
	if err != nil {
		return asProblem(ctx, err)
	}
	if t.reportHardware(r); paused {
		return nil
	}
	if t.watchers.setState(stateRunning, event); r.Resuming {
		_, err = t.settleResume(r)
	}
	return err
}

// resetForLaunch clears what a record holds about a QEMU that has exited.
func (r *record) resetForLaunch(paused bool) {
	r.Phase, r.Boot, r.Taps, r.Bound, r.Paused, r.Inactive, r.Why = phaseStarting, hostproc.BootID(), nil, nil, paused, false, ""
}

// replaceDisks applies the pending restore to a VM whose QEMU has exited, and updates r for the
// next launch. memory is as in restartFrom. The caller holds the lease.
func (t *task) replaceDisks(ctx context.Context, r *record, memory *savedMemory) error {
	bootedAs := func() (id string, firmware string, err error) {
		origin, err := identityOf(t.spec)
		if err != nil {
			return "", "", err
		}
		return origin.ID, withImageFirmware(t.spec, r.Config).GetFirmware(), nil
	}
	oldID, oldFirmware, err := bootedAs()
	if err != nil {
		return err
	}
	if err := restoreFromIndex(ctx, t.latest); err != nil {
		return err
	}
	for _, d := range r.Machine.Disks() { // a snapshot has the size that the disk had at the time
		if err := image.GrowTo(ctx, d.Path, d.Format, int64(d.Bytes)); err != nil {
			return err
		}
	}
	id, firmware, err := bootedAs()
	if err != nil {
		return err
	}
	h, err := t.d.settleHardware(ctx, t.latest, r.Config)
	switch {
	case err != nil:
		return err
	case memory != nil: // the memory needs its own type, whatever the config says
		h.Version, h.Type = r.hardware().Version, cmp.Or(memory.Type, r.Machine.Type)
		h.GenerationID = cmp.Or(h.GenerationID, r.Hardware.GenerationID)
		r.Machine.AdoptCPUOption(memory.CPU, t.d.host.get(ctx))
	case id != oldID || firmware != oldFirmware || h.Version != r.hardware().Version:
		return t.redefine(ctx, r)
	}
	r.Hardware = h
	r.Machine.Rebase(h)
	return nil
}

// redefine builds the VM's definition and cloud-init seed again, after its identity, firmware
// or hardware version has changed.
func (t *task) redefine(ctx context.Context, r *record) error {
	p := t.d.newPreparer(t.latest, r.Config, nil)
	if err := p.open(); err != nil {
		return err
	}
	if err := p.createFiles(ctx); err != nil {
		return err
	}
	if err := t.d.define(ctx, t.latest, &p.result, r); err != nil {
		return err
	}
	return t.dir.write(preparedFile, &p.result)
}

// applyPendingRestore restores the snapshot or backup that the index selects. It is idempotent. No
// QEMU may have the disks open.
func (d *Driver) applyPendingRestore(ctx context.Context, spec *drivers.Task) error {
	return withLease(ctx, spec, nil, func(ctx context.Context) error { return restoreFromIndex(ctx, spec) })
}

func restoreFromIndex(ctx context.Context, spec *drivers.Task) error {
	index, err := snapshotsOf(spec)
	if err == nil {
		err = resolveCommit(spec, index)
	}
	if err == nil && index.Restore {
		return installRestored(spec)
	}
	if err != nil || index.Revert == "" {
		return err
	}
	if e := index.Find(index.Revert); e != nil { // nil if the snapshot has been deleted
		disks, err := revertedDisks(spec, index)
		if err != nil {
			return err
		}
		if err := snapshot.RevertOffline(ctx, disks, e.Tag()); err != nil {
			return err
		}
		// The state of a snapshot replaces these values, unless an earlier release took it.
		original := &savedHardware{Version: berthv1.OriginalHardware, Type: e.Type}
		if err := original.install(spec); err != nil {
			return err
		}
		if err := unpackState(spec, e.State); err != nil {
			return err
		}
	}
	index.Revert, index.RevertDisks = "", nil
	return stateDir(homeDir(spec)).write(indexFile, index)
}

// revertedDisks finds the files of a pending revert. The VM may have moved to another allocation
// since the revert began, and disks may have been recycled.
func revertedDisks(spec *drivers.Task, index *snapshot.Index) (disks []snapshot.Disk, err error) {
	c, err := decode(spec)
	if err != nil {
		return nil, err
	}
	configs, err := disksOf(c)
	if err != nil {
		return nil, err
	}
	names, dirs := index.RevertDisks, map[string][]string{}
	for _, d := range configs {
		dirs[d.GetName()] = []string{localDir(spec)}
		if c.StorageOf(d) != "" {
			dirs[d.GetName()] = []string{homeDir(spec)}
		}
		if index.RevertDisks == nil && !d.GetReadOnly() { // an earlier release began the revert
			names = append(names, d.GetName())
		}
	}
	for _, name := range names {
		for _, dir := range slices.Concat(dirs[name], diskDirs(spec)) {
			if path := filepath.Join(dir, name+".qcow2"); exists(path) {
				disks = append(disks, snapshot.Disk{Name: name, Path: path})
				break
			}
		}
	}
	return disks, nil
}
