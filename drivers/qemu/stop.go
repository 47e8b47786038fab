package qemu

import (
	"context"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/qga"
)

const (
	// powerButtonInterval is the time between ACPI power button presses. The press is repeated
	// because a guest that is still booting misses it.
	powerButtonInterval = 2 * time.Second
	// agentShutdownDelay is the time before the guest agent is also asked to shut down.
	agentShutdownDelay = 10 * time.Second
)

// Stop implements drivers.Driver. It escalates from the power button to the guest agent to killing
// QEMU. The signal must be valid, but is otherwise ignored.
func (d *Driver) Stop(ctx context.Context, id, signal string, timeout time.Duration) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	if _, err := drivers.ParseSignal(signal); err != nil {
		return err
	}
	if t.checkNotExited() != nil {
		return nil
	}
	if t.stopped() {
		return t.endStopped(ctx, timeout)
	}
	if timeout > 0 {
		if exited, err := t.shutDown(ctx, timeout); exited || err != nil {
			return err
		}
	}
	return t.kill(ctx)
}

// shutDown asks the guest to shut down and waits up to timeout.
func (t *task) shutDown(ctx context.Context, timeout time.Duration) (exited bool, err error) {
	shutdownCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	t.shutdowns.Add(1) // the supervisor ends a pause for lack of memory
	defer t.shutdowns.Add(-1)
	t.resumeForShutdown(shutdownCtx)
	agentTimer := time.AfterFunc(min(agentShutdownDelay, timeout/3), func() {
		// The loop below keeps pressing the power button, whether or not the guest agent responds.
		_ = t.withAgent(shutdownCtx, func(ctx context.Context, a *qga.Agent) error { return a.Shutdown(ctx) })
	})
	defer agentTimer.Stop()
	for {
		if mon, err := t.monitor(shutdownCtx); err == nil {
			_ = mon.Powerdown(shutdownCtx)
		}
		select {
		case <-t.exited:
			return true, nil
		case <-time.After(powerButtonInterval):
		case <-shutdownCtx.Done():
			return false, ctx.Err()
		}
	}
}

// resumeForShutdown resumes a paused VM, so that its guest can shut down.
func (t *task) resumeForShutdown(ctx context.Context) {
	release, err := t.acquire(ctx)
	if err != nil {
		return
	}
	defer t.recheck()
	defer release()
	if r, err := t.dir.record(); err == nil && r != nil && (r.Paused || r.Phase == phaseSuspended) {
		if err := t.resume(ctx); err != nil {
			t.d.log.Warn("cannot resume the VM for shutdown", "task", t.id, "error", err)
		}
	}
}

// kill terminates QEMU immediately.
func (t *task) kill(ctx context.Context) error {
	release, err := t.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	if t.checkNotExited() != nil {
		return nil
	}
	r, err := t.update(func(r *record) { r.Killed = true })
	if err != nil {
		return err
	}
	if r.Phase == phaseSuspended {
		exit := &drivers.Exit{Signal: 9, At: time.Now()}
		if err := t.dir.write(exitFile, exit); err != nil {
			return err
		}
		t.setExit(exit)
		return nil
	}
	if err := t.dir.kill(ctx, t.group); err != nil {
		return err
	}
	select {
	case <-t.exited: // the supervisor has seen the exit and flushed the output
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
