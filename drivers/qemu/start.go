package qemu

import (
	"context"
	"errors"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/hostproc"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Start implements drivers.Driver.
func (d *Driver) Start(ctx context.Context, t *drivers.Task) (*drivers.Handle, error) {
	r, err := stateDir(t.Dirs.State).find()
	if err != nil {
		return nil, err
	}
	if r != nil {
		if r.Phase == phaseReceiving {
			return d.resumeIncoming(ctx, t, r)
		}
		if err := d.reattach(ctx, t, r); err != nil {
			return nil, err
		}
		return r.handle(), nil
	}
	// The directory's contents are from an earlier host boot or a failed start.
	if err := d.destroy(ctx, t, preparedFile); err != nil {
		return nil, err
	}
	handle, err := d.start(ctx, t)
	if err != nil {
		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*killTimeout)
		defer cancel()
		if cerr := d.destroy(cleanupCtx, t); cerr != nil {
			d.log.Error("cannot clean up after a failed start", "task", t.ID, "error", cerr)
		}
		return nil, err
	}
	return handle, nil
}

func (d *Driver) start(ctx context.Context, t *drivers.Task) (*drivers.Handle, error) {
	c, err := decode(t)
	if err != nil {
		return nil, err
	}
	p := &prepared{}
	if _, err := stateDir(t.Dirs.State).read(preparedFile, p); err != nil {
		return nil, err
	} else if p.For != configHash(c) { // the config has changed since Prepare
		if p, err = d.newPreparer(t, c, nil).run(ctx); err != nil {
			return nil, err
		}
	}
	if err := d.applyPendingRestore(ctx, t); err != nil {
		return nil, err
	}
	r := &record{Version: handleVersion, Phase: phaseStarting, Boot: hostproc.BootID(), Started: time.Now(), Config: c}
	if err := d.define(ctx, t, p, r); err != nil {
		return nil, err
	}
	if t.Stopped {
		return d.startStopped(t, r)
	}
	if err := d.checkEmulation(ctx, c, r.Hardware.Accel); err != nil {
		return nil, err
	}
	process, err := d.launch(ctx, t, c, r, nil)
	if err != nil {
		return nil, err
	}
	vm, err := d.track(t, r, process)
	if err != nil {
		return nil, err
	}
	vm.reportHardware(r)
	vm.reportMissingFeatures(ctx)
	if err := vm.endResume(false); err != nil {
		return nil, err
	}
	if c.GetIoThreads() > 0 && r.Machine.HasUnsafeIOThreads(d.host.get(ctx)) {
		vm.watchers.queueEvent("io_threads needs QEMU 9.0 on this node; the disks use QEMU's main thread")
	}
	return r.handle(), nil
}

// launch starts the QEMU for a record. Its vCPUs stay paused until the record's phase is running.
// from is nil for a normal boot. After a failure, the caller cleans up with releaseResources.
func (d *Driver) launch(ctx context.Context, t *drivers.Task, c *berthv1.QemuConfig, r *record, from *incoming) (*process, error) {
	dir := stateDir(t.Dirs.State)
	lock, err := dir.lock()
	if err != nil {
		return nil, err
	}
	// QEMU inherits the lock. The VM appears to be alive until this descriptor is closed too.
	defer lock.Close()
	host, err := d.cgroups()
	if err != nil {
		return nil, unavailable("detecting cgroups", err)
	}
	defer host.Hold()()
	group := host.TaskGroup(t.ID, t.BestEffort != nil)
	if err := d.setUpHost(t, c, r, group); err != nil {
		return nil, err
	}
	if err := d.startTPM(ctx, t, c, group, *r.User, from == nil); err != nil {
		return nil, err
	}
	if err := d.startVirtiofs(ctx, t, r.Machine, group, *r.User); err != nil {
		return nil, err
	}
	guard, err := leaseSpecOf(t)
	if err != nil {
		return nil, err
	}
	process, err := spawn(dir, r, d.host.get(ctx), group, lock, from, guard)
	if err != nil {
		return nil, unavailable("starting QEMU", err)
	}
	mon, err := process.monitor(ctx, dir)
	if err != nil {
		return nil, err
	}
	defer mon.Close()
	if r.PID = process.pid; guard != nil {
		if r.PID, err = qemuPID(ctx, dir); err != nil {
			return nil, unavailable("finding QEMU's process", err)
		}
	}
	if err := errors.Join(rankForOOM(t, r.PID), placeThreads(ctx, mon, r.PID, r.Machine, t.Standby)); err != nil {
		return nil, err
	}
	if r.Phase == phaseStopped {
		return process, nil // the record stays without a pid
	}
	// Saved state does not include the links of the backends, so an incoming VM needs these commands too.
	if err := runCommands(ctx, mon, r.Machine.First()); err != nil {
		return nil, asProblem(ctx, err)
	}
	if r.Phase == phaseStarting {
		r.Phase = phaseRunning
	}
	if err := dir.write(recordFile, r); err != nil {
		return nil, err
	}
	if r.Phase == phaseRunning && !r.Paused {
		if err := mon.Continue(ctx); err != nil {
			return nil, asProblem(ctx, err)
		}
	}
	return process, nil
}

// monitor waits until QEMU responds or exits.
func (p *process) monitor(ctx context.Context, dir stateDir) (*qmp.Monitor, error) {
	for {
		if exists(dir.path(machine.QMPSocket)) {
			mon, err := qmp.Dial(ctx, string(dir), machine.QMPSocket)
			if err == nil {
				return mon, nil
			}
		}
		select {
		case <-p.done:
			text := dir.logTail()
			if text == "" {
				text = p.exitStatus()
			}
			return nil, problem.New(problem.Unavailable, "", "QEMU failed to start: %s", text)
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(2 * time.Millisecond):
		}
	}
}
