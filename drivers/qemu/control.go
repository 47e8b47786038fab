package qemu

import (
	"context"
	"strconv"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

func itoa(n int) string { return strconv.Itoa(n) }

// Control implements drivers.Controller.
func (d *Driver) Control(ctx context.Context, id string, action drivers.Action) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	if err := t.checkNotExited(); err != nil {
		return err
	}
	if t.stopped() {
		return errStopped()
	}
	switch action {
	case drivers.ActionFreeze, drivers.ActionThaw:
		if _, err := t.checkRunning(); err != nil {
			return err
		}
		return t.freeze(ctx, action)
	case drivers.ActionPause, drivers.ActionResume, drivers.ActionReset, drivers.ActionPowerdown, drivers.ActionNMI, drivers.ActionSuspend:
	default:
		return problem.New(problem.Invalid, "action", "unknown action %q", action)
	}
	release, err := t.acquire(ctx)
	if err != nil {
		return err
	}
	defer t.recheck()
	defer release()
	switch action {
	case drivers.ActionPause:
		return t.pause(ctx)
	case drivers.ActionResume:
		return t.resume(ctx)
	case drivers.ActionSuspend:
		return t.suspend(ctx)
	}
	return t.sendAction(ctx, action)
}

// checkRunning returns the VM's record, or a Conflict error if its vCPUs are not running.
func (t *task) checkRunning() (*record, error) {
	r, err := t.dir.record()
	if err != nil {
		return nil, err
	}
	switch {
	case r == nil:
		return nil, notFound(t.id)
	case r.Phase == phaseSuspended:
		return nil, problem.New(problem.Conflict, "action", "the VM is suspended").WithRemedy("resume it first")
	case r.Paused:
		return nil, problem.New(problem.Conflict, "action", "the VM is paused").WithRemedy("resume it first")
	case t.held():
		return nil, errHeld()
	}
	return r, nil
}

// pause stops the vCPUs. The intent is recorded first, so the supervisor enforces it after a
// crash.
func (t *task) pause(ctx context.Context) error {
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	if _, err := t.update(func(r *record) { r.Paused, r.Why = true, "" }); err != nil {
		return err
	}
	if err := mon.Stop(ctx); err != nil {
		return t.actionError(ctx, mon, err)
	}
	t.watchers.setState(statePaused, "")
	return nil
}

// resume starts the vCPUs, restoring a suspended VM first.
func (t *task) resume(ctx context.Context) error {
	if r, err := t.dir.record(); err == nil && r != nil && r.Phase != phaseSuspended && t.held() {
		return errHeld()
	}
	r, err := t.update(func(r *record) { r.Paused, r.Inactive, r.Why = false, false, "" })
	if err != nil {
		return err
	}
	if r.Phase == phaseSuspended {
		if err := t.resumeSuspended(ctx, r); err != nil {
			return err
		}
	}
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	if status, err := mon.Status(ctx); err != nil || status != "running" {
		if status == "guest-panicked" {
			// Only a reset leaves this state.
			if err := mon.Reset(ctx); err != nil {
				return t.actionError(ctx, mon, err)
			}
		}
		if err := mon.Continue(ctx); err != nil {
			return t.actionError(ctx, mon, err)
		}
	}
	t.watchers.setState(stateRunning, "")
	return nil
}

// sendAction performs an action that needs a running VM.
func (t *task) sendAction(ctx context.Context, action drivers.Action) error {
	if _, err := t.checkRunning(); err != nil {
		return err
	}
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	switch action {
	case drivers.ActionReset:
		err = mon.Reset(ctx)
		t.watchers.emit("reset")
	case drivers.ActionPowerdown:
		err = mon.Powerdown(ctx)
	default:
		err = mon.NMI(ctx)
	}
	return t.actionError(ctx, mon, err)
}

// actionError is like asProblem, but reports that the task has exited if that caused err.
func (t *task) actionError(ctx context.Context, mon *qmp.Monitor, err error) error {
	if err != nil && !mon.Connected() {
		select { // the connection breaks before the supervisor publishes an exit
		case <-t.exited:
			return t.checkNotExited()
		case <-time.After(closeTimeout):
		case <-ctx.Done():
		}
	}
	return asProblem(ctx, err)
}
