package qemu

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/qmp"
)

// States of a Condition.
const (
	stateRunning   = "running"
	statePaused    = "paused"
	stateSuspended = "suspended"
	statePanicked  = "panicked"
	stateFailing   = "failing"
)

// reconcile acts on QEMU's run state, and returns the exit status if the task has exited. The
// caller holds the operation lock.
func (k *supervisor) reconcile(ctx context.Context, status string) (*drivers.Exit, error) {
	t := k.t
	switch status {
	case "shutdown":
		return k.finish(&drivers.Exit{}), nil
	case "guest-panicked":
		return k.handlePanic(ctx)
	case "watchdog":
		return k.handleWatchdog(ctx)
	case "internal-error":
		return k.finish(&drivers.Exit{Code: 1, Err: "QEMU: internal error (a vCPU cannot continue): " + t.dir.logTail()}), nil
	case "io-error":
		t.watch.become(stateFailing, "")
		return nil, nil
	case "inmigrate", "finish-migrate", "save-vm", "restore-vm", "colo", "debug", "suspended":
		return nil, nil
	}
	if r, err := t.dir.record(); err != nil || r != nil && r.Phase == receiving {
		return nil, err // another host may still own the VM
	}
	// The state is "running", "prelaunch", "paused" or "postmigrate".
	r, err := t.commitRunning()
	if err != nil {
		return nil, err
	}
	switch {
	case status == "running" && r.Paused:
		err = k.mon.Stop(ctx)
	case status != "running" && !r.Paused:
		err = k.mon.Continue(ctx)
	}
	if err != nil {
		return nil, err
	}
	if r.Paused {
		t.watch.become(statePaused, "")
	} else {
		t.watch.become(stateRunning, "")
	}
	t.publishMigrationBlocker()
	return nil, nil
}

// commitRunning records that the live QEMU holds the VM's state. This rolls back an interrupted
// suspend and completes a resume.
func (t *task) commitRunning() (*record, error) {
	r, err := t.dir.record()
	if err != nil {
		return nil, err
	}
	if r == nil {
		return nil, notFound(t.id)
	}
	if r.Phase == running {
		return r, nil
	}
	if r, err = t.update(func(r *record) { r.Phase = running }); err != nil {
		return nil, err
	}
	_ = os.Remove(t.dir.path(suspendFile + partSuffix))
	_ = os.Remove(t.dir.path(suspendFile))
	return r, nil
}

// finish records that the guest has exited while QEMU is still running.
func (k *supervisor) finish(e *drivers.Exit) *drivers.Exit {
	e.At = time.Now()
	k.t.recordExit(e)
	return e
}

// handlePanic applies the configured action for a guest kernel panic.
func (k *supervisor) handlePanic(ctx context.Context) (*drivers.Exit, error) {
	switch k.t.config.GetOnPanic() {
	case "reset":
		k.t.watch.become(stateRunning, "the guest's kernel panicked: reset")
		if err := k.mon.Reset(ctx); err != nil {
			return nil, err
		}
		return nil, k.mon.Continue(ctx)
	case "pause":
		return nil, k.leavePaused(statePanicked, "the guest's kernel panicked")
	}
	return k.finish(&drivers.Exit{Code: 1, Err: "the guest's kernel panicked"}), nil
}

// handleWatchdog applies the configured action for an expired watchdog.
func (k *supervisor) handleWatchdog(context.Context) (*drivers.Exit, error) {
	if k.t.config.GetWatchdog() == "pause" {
		return nil, k.leavePaused(statePaused, "the guest's watchdog expired")
	}
	return k.finish(&drivers.Exit{Code: 1, Err: "the guest's watchdog expired"}), nil
}

// leavePaused keeps a VM paused until a user resumes it.
func (k *supervisor) leavePaused(state, why string) error {
	r, err := k.t.dir.record()
	if err != nil || r == nil {
		return err
	}
	if r.Paused && r.Why == why {
		k.t.watch.become(state, "")
		return nil
	}
	_, err = k.t.update(func(r *record) { r.Paused, r.Why = true, why })
	k.t.watch.become(state, why)
	return err
}

// handleEvent forwards a QMP event to observers. The caller checks the resulting state.
func (k *supervisor) handleEvent(e qmp.Event) {
	switch e.Name {
	case "RESET":
		if e.Data["guest"] == true {
			k.t.watch.emit("the guest has rebooted")
		}
	case "WATCHDOG":
		k.t.watch.emit("watchdog: " + e.Text("action"))
	case "GUEST_PANICKED":
		k.t.watch.emit("the guest's kernel panicked")
	case "BLOCK_IO_ERROR":
		text := fmt.Sprintf("I/O error on disk %s: %s", e.Text("device"), e.Text("reason"))
		if e.Data["nospace"] == true {
			text = "the host's disk is full"
		}
		if e.Text("action") == "stop" {
			text += "; the VM is paused until it is resumed"
		}
		k.t.watch.emit(text)
	case "MEMORY_FAILURE":
		k.t.watch.emit("hardware memory error on the host")
	case qmp.Missed:
		k.t.d.log.Warn("missed VM events", "task", k.t.id)
	}
}
