package qemu

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
)

// supervisor owns the connections to one QEMU. It runs until QEMU exits or the driver detaches.
type supervisor struct {
	t       *task
	console *console
	process *process // nil if QEMU is not a child of this process
	cancel  context.CancelFunc
	gone    chan struct{} // closed when run returns

	connected  chan struct{} // closed when mon is set
	mon        *qmp.Monitor
	checkCh    chan struct{} // signals that the VM should be checked again
	inPostCopy bool          // waiting for post-copy memory; used only by run
}

// supervise starts the supervisor. The task must not have one.
func (t *task) supervise(p *process) {
	ctx, cancel := context.WithCancel(context.Background())
	k := &supervisor{
		t: t, console: newConsole(t.dir, t.spec), process: p, cancel: cancel, gone: make(chan struct{}),
		connected: make(chan struct{}), checkCh: make(chan struct{}, 1),
	}
	t.mu.Lock()
	t.supervisor = k
	t.mu.Unlock()
	go k.run(ctx)
}

// stopSupervisor stops the supervisor and waits for it. QEMU keeps running.
func (t *task) stopSupervisor() {
	t.mu.Lock()
	k := t.supervisor
	t.supervisor = nil
	t.mu.Unlock()
	if k != nil {
		k.cancel()
		<-k.gone
	}
}

// recheck makes the supervisor check the VM again.
func (t *task) recheck() {
	t.mu.Lock()
	k := t.supervisor
	t.mu.Unlock()
	if k == nil {
		return
	}
	select {
	case k.checkCh <- struct{}{}:
	default:
	}
}

func (k *supervisor) run(ctx context.Context) {
	defer close(k.gone)
	defer k.cancel()
	var helpers sync.WaitGroup
	helpers.Go(func() { k.console.run(ctx) })
	helpers.Go(func() { k.pollGuest(ctx) })
	exit := k.watchVM(ctx)
	if exit != nil {
		if k.mon != nil && exit.Signal == 0 {
			k.t.closeDisks(ctx, k.mon)
		}
		if err := k.t.dir.kill(ctx, k.t.group); err != nil && ctx.Err() == nil {
			k.t.d.log.Error("ending QEMU", "task", k.t.id, "error", err)
		}
		if k.process != nil {
			k.process.reap()
		}
	}
	// Cancelling the context flushes the console's remaining output.
	k.cancel()
	helpers.Wait()
	if k.mon != nil {
		k.mon.Close()
	}
	if exit != nil {
		k.t.setExit(exit)
	}
	k.t.mu.Lock()
	defer k.t.mu.Unlock()
	if k.t.supervisor == k && exit == nil {
		k.t.supervisor = nil
	}
}

// watchVM supervises the VM and returns its exit status, or nil if ctx is cancelled first.
func (k *supervisor) watchVM(ctx context.Context) *drivers.Exit {
	if exit := k.t.dir.exit(); exit != nil {
		return exit
	}
	for k.mon == nil {
		dialing, cancel := context.WithTimeout(ctx, qmpTimeout)
		mon, err := qmp.Dial(dialing, string(k.t.dir), machine.QMPSocket)
		cancel()
		switch {
		case err == nil:
			k.mon = mon
			k.t.cancelInterruptedCopy(ctx, mon)
			close(k.connected)
		case ctx.Err() != nil:
			return nil
		case !k.t.dir.alive():
			return k.t.recordCrash(k.process)
		default:
			k.t.d.log.Debug("cannot connect to the VM's monitor", "task", k.t.id, "error", err)
			pause(ctx, 100*time.Millisecond)
		}
	}
	events, cancel := k.mon.Subscribe()
	defer cancel()
	eventCh := make(chan qmp.Event)
	var listener sync.WaitGroup
	listening, stop := context.WithCancel(ctx)
	listener.Go(func() {
		for e, err := events.Next(listening); err == nil; e, err = events.Next(listening) {
			select {
			case eventCh <- e:
			case <-listening.Done():
			}
		}
	})
	defer listener.Wait()
	defer stop()
	k.t.recoverInterrupted(ctx, k.mon)
	k.t.abortInterruptedMigration(ctx, k.mon)
	return k.watchEvents(ctx, eventCh)
}

// watchEvents checks the VM after each event.
func (k *supervisor) watchEvents(ctx context.Context, events <-chan qmp.Event) *drivers.Exit {
	// Also poll, for changes that QEMU reports no event for.
	const period = 10 * time.Second
	for {
		exit, err := k.checkStatus(ctx)
		wait := period
		switch {
		case ctx.Err() != nil:
			return nil
		case exit != nil:
			return exit
		case err != nil && !k.t.dir.alive():
			return k.t.recordCrash(k.process)
		case err != nil:
			wait = 50 * time.Millisecond
		case k.inPostCopy:
			wait = time.Second
		}
		select {
		case e := <-events:
			k.handleEvent(e)
		case <-k.checkCh:
		case <-time.After(wait):
		case <-ctx.Done():
			return nil
		}
	}
}

// checkStatus queries the VM's run state and acts on it.
func (k *supervisor) checkStatus(ctx context.Context) (*drivers.Exit, error) {
	if why := lease.Standing(string(k.t.dir)); why != "" {
		k.t.watch.fail(why + "; the VM is paused until this is resolved")
		return nil, nil
	}
	status, err := k.mon.Status(ctx)
	select {
	case k.t.opLock <- struct{}{}:
	default:
		return nil, err // an operation is in progress, and triggers another check when it finishes
	}
	defer func() { <-k.t.opLock }()
	if exit := k.checkPostCopy(ctx); exit != nil || err != nil {
		return exit, err
	}
	return k.reconcile(ctx, status)
}

// recordCrash records the exit status of a QEMU that is gone. It returns nil if the VM is
// suspended rather than terminated.
func (t *task) recordCrash(p *process) *drivers.Exit {
	if exit := t.dir.exit(); exit != nil {
		return exit
	}
	e := &drivers.Exit{At: time.Now()}
	r, err := t.dir.record()
	if err == nil && r != nil && (r.Phase == suspended || r.Phase == resuming) {
		return t.revertToSuspended()
	}
	switch {
	case err == nil && r != nil && r.Killed:
		e.Signal = 9
	case cgroup.OOMKills(t.group.OOMFile()) > 0:
		e.Signal, e.OOMKilled = 9, true
	default:
		e.Code, e.Err = 1, "QEMU exited unexpectedly"
		if p != nil {
			p.reap()
			e.Err += " (" + p.exitStatus() + ")"
		}
		if text := t.dir.logTail(); text != "" {
			e.Err += ": " + text
		}
	}
	t.recordExit(e)
	return e
}

// revertToSuspended keeps a VM suspended if its QEMU died before any vCPU ran.
func (t *task) revertToSuspended() *drivers.Exit {
	if _, err := t.update(func(r *record) { r.Phase, r.PID = suspended, 0 }); err != nil {
		t.d.log.Error("cannot record that the VM is suspended", "task", t.id, "error", err)
	}
	t.watch.become(stateSuspended, "")
	return nil
}

// recordExit persists the task's exit status. Any remaining QEMU is then stale.
func (t *task) recordExit(e *drivers.Exit) {
	if _, err := os.Stat(string(t.dir)); err != nil {
		return // the task was removed
	}
	if err := t.dir.write(exitFile, e); err != nil {
		// A restarted agent will treat this as a QEMU crash.
		t.d.log.Error("cannot record the VM's exit status", "task", t.id, "error", fmt.Errorf("%w", err))
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
