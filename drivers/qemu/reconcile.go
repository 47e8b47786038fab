package qemu

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/internal/stage"
	"github.com/berthd/berth/drivers/qemu/qmp"
)

// States of a Condition.
const (
	stateRunning   = "running"
	statePaused    = "paused"
	stateSuspended = "suspended"
	statePanicked  = "panicked"
	stateFailing   = "failing"
	stateDegraded  = "degraded"
)

// reconcile acts on QEMU's run state, and returns the exit status if the task has exited. The
// caller holds the operation lock.
func (s *supervisor) reconcile(ctx context.Context, status string) (*drivers.Exit, error) {
	t := s.t
	switch status {
	case "shutdown":
		return s.finish(&drivers.Exit{}), nil
	case "guest-panicked":
		return s.handlePanic(ctx)
	case "watchdog":
		return s.handleWatchdog(ctx)
	case "internal-error":
		return s.finish(&drivers.Exit{Code: 1, Err: "QEMU: internal error (a vCPU cannot continue): " + t.dir.logTail()}), nil
	case "io-error":
		t.watchers.setState(stateFailing, "")
		return nil, s.resumeWithSpace(ctx)
	case "inmigrate", "finish-migrate", "save-vm", "restore-vm", "colo", "debug":
		return nil, nil
	}
	if r, err := t.dir.record(); err != nil || r != nil && r.Phase == phaseReceiving {
		return nil, err // another host may still own the VM
	}
	if status == "suspended" { // only the original hardware has sleep states
		t.watchers.emit("the guest went to sleep, and was woken")
		return nil, s.mon.Run(ctx, "system_wakeup", nil, nil)
	}
	// The state is "running", "prelaunch", "paused" or "postmigrate".
	r, err := t.commitRunning()
	if err == nil && r.Resuming {
		r, err = t.settleResume(r)
	}
	if err != nil {
		return nil, err
	}
	held := t.held()
	switch paused := r.Paused || held; {
	case status == "running" && paused:
		err = s.mon.Stop(ctx)
	case status != "running" && !paused:
		err = s.mon.Continue(ctx)
	}
	if err != nil {
		return nil, err
	}
	switch {
	case r.Paused:
		t.watchers.setState(statePaused, "")
	case held:
		t.watchers.enter(statePaused, heldReason)
	case stage.Broken(t.dir.key()): // the guest's disks still work, so its owner chooses when to reboot
		t.watchers.enter(stateDegraded, "a shared volume was lost, because its bindfs process exited; reboot the VM to mount it again")
	default:
		t.watchers.setState(stateRunning, "")
	}
	t.publishMigrationBlocker()
	s.publishCPU(ctx, r.Machine)
	return nil, s.setUpBalloon(ctx, r.Machine)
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
	if r.Phase == phaseRunning {
		return r, nil
	}
	if r, err = t.update(func(r *record) { r.Phase = phaseRunning }); err != nil {
		return nil, err
	}
	_ = os.Remove(t.dir.path(suspendFile + partSuffix))
	_ = os.Remove(t.dir.path(suspendFile))
	return r, nil
}

// finish records that the guest has exited while QEMU is still running.
func (s *supervisor) finish(e *drivers.Exit) *drivers.Exit {
	e.At = time.Now()
	s.t.recordExit(e)
	return e
}

// handlePanic applies the configured action for a guest kernel panic.
func (s *supervisor) handlePanic(ctx context.Context) (*drivers.Exit, error) {
	switch s.t.config.GetOnPanic() {
	case "reset":
		s.t.watchers.setState(stateRunning, "the guest's kernel panicked: reset")
		if err := s.mon.Reset(ctx); err != nil {
			return nil, err
		}
		return nil, s.mon.Continue(ctx)
	case "pause":
		return nil, s.leavePaused(statePanicked, "the guest's kernel panicked")
	}
	return s.finish(&drivers.Exit{Code: 1, Err: "the guest's kernel panicked"}), nil
}

// handleWatchdog applies the configured action for an expired watchdog.
func (s *supervisor) handleWatchdog(context.Context) (*drivers.Exit, error) {
	if s.t.config.GetWatchdog() == "pause" {
		return nil, s.leavePaused(statePaused, "the guest's watchdog expired")
	}
	return s.finish(&drivers.Exit{Code: 1, Err: "the guest's watchdog expired"}), nil
}

// leavePaused keeps a VM paused until a user resumes it.
func (s *supervisor) leavePaused(state, reason string) error {
	r, err := s.t.dir.record()
	if err != nil || r == nil {
		return err
	}
	if r.Paused && r.Why == reason {
		s.t.watchers.setState(state, "")
		return nil
	}
	_, err = s.t.update(func(r *record) { r.Paused, r.Why = true, reason })
	s.t.watchers.setState(state, reason)
	return err
}

// handleEvent forwards a QMP event to observers. The caller checks the resulting state.
func (s *supervisor) handleEvent(e qmp.Event) {
	switch e.Name {
	case "RESET":
		if e.Data["guest"] == true {
			s.t.watchers.emit("the guest has rebooted")
		}
	case "WATCHDOG":
		s.t.watchers.emit("watchdog: " + e.Text("action"))
	case "GUEST_PANICKED":
		s.t.watchers.emit("the guest's kernel panicked")
	case "BLOCK_IO_ERROR":
		if text := s.t.volumeError(e); text != "" {
			if text != s.volumeError || time.Since(s.resumed) > resumeInterval { // not for each failed retry
				s.t.watchers.setState(stateFailing, text)
			}
			s.volumeError, s.resumed = text, time.Now()
			return
		}
		text := fmt.Sprintf("I/O error on disk %s: %s", e.Text("device"), e.Text("reason"))
		if e.Data["nospace"] == true {
			text = "the host's disk is full"
		}
		if e.Text("action") == "stop" {
			text += "; the VM is paused until space is free"
		}
		s.t.watchers.emit(text)
	case "MEMORY_FAILURE":
		s.t.watchers.emit("hardware memory error on the host")
	case qmp.Missed:
		s.t.d.log.Warn("missed VM events", "task", s.t.id)
	}
}
