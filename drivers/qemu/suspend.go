package qemu

import (
	"context"
	"errors"
	"os"

	"github.com/berthd/berth/drivers/qemu/internal/migration"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/hostproc"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
)

// suspend saves memory and device state to a file and terminates QEMU. QEMU holds the valid state
// until the file is complete, so after an agent crash either QEMU or the file has it
// (commitRunning, stateDir.find). The caller holds the operation lock.
func (t *task) suspend(ctx context.Context) error {
	r, err := t.dir.record()
	if err != nil {
		return err
	}
	if r == nil {
		return notFound(t.id)
	}
	if r.Phase == phaseSuspended {
		return nil
	}
	if err := checkStateSavable(r); err != nil {
		return err
	}
	unlock, err := t.lockDisks()
	if err != nil {
		return err
	}
	defer unlock()
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	if err := t.resolveHotplug(ctx, mon, r); err != nil {
		return t.actionError(ctx, mon, err)
	}
	if _, err := t.update(func(r *record) { r.Phase = phaseSuspending }); err != nil {
		return err
	}
	if err := t.saveState(ctx, mon); err != nil {
		t.abortSuspend(mon)
		return t.actionError(ctx, mon, err)
	}
	if _, err = t.update(func(r *record) { r.Phase, r.PID = phaseSuspended, 0 }); err != nil {
		t.abortSuspend(mon)
		return err
	}
	t.watchers.setState(stateSuspended, "")
	return t.releaseQEMU(ctx)
}

// releaseQEMU terminates a QEMU whose state is no longer needed, and frees its resources.
func (t *task) releaseQEMU(ctx context.Context) error {
	t.stopSupervisor()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*killTimeout)
	defer cancel()
	r, err := t.dir.record()
	if err != nil {
		return err
	}
	return t.d.releaseResources(ctx, t.dir, t.group, r)
}

// saveState writes the VM's state to the suspend file, which is complete on return.
func (t *task) saveState(ctx context.Context, mon *qmp.Monitor) error {
	f, err := os.OpenFile(t.dir.path(suspendFile+partSuffix), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return unavailable("creating the suspend file", err)
	}
	defer f.Close()
	if err := mon.Stop(ctx); err != nil {
		return err
	}
	if err := migrateToFile(ctx, mon, f); err != nil {
		return err
	}
	if err := migration.Wait(ctx, mon, "saving the VM's memory"); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return unavailable("saving the VM's memory", err)
	}
	if err = os.Rename(f.Name(), t.dir.path(suspendFile)); err == nil {
		err = persist.SyncParents(t.dir.path(suspendFile))
	}
	if err != nil {
		return unavailable("saving the VM's memory", err)
	}
	return nil
}

// memoryFD is QEMU's name for the file of migrateToFile.
const memoryFD = "memory"

// migrateToFile makes QEMU begin to write the VM's memory and device state to f.
func migrateToFile(ctx context.Context, mon *qmp.Monitor, f *os.File) error {
	if err := mon.RunWithFile(ctx, "getfd", map[string]string{"fdname": memoryFD}, f, nil); err != nil {
		return err
	}
	// Lift the bandwidth limit: the VM is paused until the file is complete.
	if err := mon.Run(ctx, "migrate-set-parameters", map[string]int64{"max-bandwidth": 1 << 40}, nil); err != nil {
		return err
	}
	return mon.Run(ctx, "migrate", map[string]string{"uri": "fd:" + memoryFD}, nil)
}

// abortSuspend rolls back a failed suspend.
func (t *task) abortSuspend(mon *qmp.Monitor) {
	ctx, cancel := context.WithTimeout(context.Background(), qmpTimeout)
	defer cancel()
	_ = mon.Run(ctx, "migrate_cancel", nil, nil)
	_, err := t.commitRunning()
	if err != nil {
		t.d.log.Error("cannot roll back a failed suspend", "task", t.id, "error", err)
	}
	// The supervisor finds the vCPUs paused and resumes them.
}

// resumeSuspended starts a QEMU from the suspend file. No vCPU runs until commitRunning has
// updated the record. The caller holds the operation lock.
func (t *task) resumeSuspended(ctx context.Context, r *record) error {
	if err := t.releaseQEMU(ctx); err != nil { // an agent that crashed during the suspend may have left a QEMU
		return err
	}
	if r.Machine == nil {
		return problem.New(problem.Internal, "", "the record has no VM definition")
	}
	memory, err := os.Open(t.dir.path(suspendFile))
	if err != nil {
		return unavailable("opening the suspend file", err)
	}
	defer memory.Close()
	r.Phase, r.Boot, r.Taps, r.Bound = phaseResuming, hostproc.BootID(), nil, nil
	p, err := t.d.launch(ctx, t.latest, r.Config, r, &incoming{memory: memory})
	if err != nil {
		return t.abortResume(err)
	}
	t.supervise(p)
	mon, err := t.monitor(ctx)
	if err == nil {
		if err = migration.Wait(ctx, mon, "loading the VM's memory"); err == nil {
			_, err = t.commitRunning()
		}
	}
	if err != nil {
		if text := t.dir.logTail(); text != "" && ctx.Err() == nil {
			err = problem.New(problem.Unavailable, "", "%w: %s", err, text)
		}
		return t.abortResume(asProblem(ctx, err))
	}
	t.reportHardware(r)
	return nil
}

// abortResume keeps a VM suspended after a failed resume.
func (t *task) abortResume(cause error) error {
	_, err := t.update(func(r *record) { r.Phase, r.PID = phaseSuspended, 0 })
	return errors.Join(cause, err, t.releaseQEMU(context.Background()))
}
