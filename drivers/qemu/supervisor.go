package qemu

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/wake"
)

// supervisor owns the connections to one QEMU. It runs until QEMU exits or the driver detaches.
type supervisor struct {
	t       *task
	console *console
	process *process // nil if QEMU is not a child of this process
	cancel  context.CancelFunc
	done    chan struct{} // closed when run returns

	connected  chan struct{} // closed when mon is set
	mon        *qmp.Monitor
	checkCh    chan struct{} // signals that the VM should be checked again
	inPostCopy bool          // waiting for post-copy memory; used only by run
	resumed    time.Time     // the last attempt to resume after a full disk; used only by run
	// volumeError is the last reported I/O error of a volume; used only by run.
	volumeError string
	// cpuPublished is set by publishCPU; used only by run.
	cpuPublished bool
	// balloonSetUp is set by setUpBalloon; used only by run.
	balloonSetUp bool

	// stateful is the latest version of the task that has a state volume. hasState is closed when it is first set.
	stateful atomic.Pointer[drivers.Task]
	hasState chan struct{}
}

// supervise starts the supervisor. The task must not have one.
func (t *task) supervise(p *process) {
	ctx, cancel := context.WithCancel(context.Background())
	s := &supervisor{
		t: t, console: newConsole(t.dir, t.spec), process: p, cancel: cancel, done: make(chan struct{}),
		connected: make(chan struct{}), checkCh: make(chan struct{}, 1), hasState: make(chan struct{}),
	}
	t.mu.Lock()
	t.supervisor = s
	t.mu.Unlock()
	go s.run(ctx)
}

// stopSupervisor stops the supervisor and waits for it. QEMU keeps running.
func (t *task) stopSupervisor() {
	t.mu.Lock()
	s := t.supervisor
	t.supervisor = nil
	t.mu.Unlock()
	if s != nil {
		s.cancel()
		<-s.done
	}
}

// recheck makes the supervisor check the VM again.
func (t *task) recheck() {
	t.mu.Lock()
	s := t.supervisor
	t.mu.Unlock()
	if s == nil {
		return
	}
	wake.Signal(s.checkCh)
}

func (s *supervisor) run(ctx context.Context) {
	defer close(s.done)
	defer s.cancel()
	var helpers sync.WaitGroup
	helpers.Go(func() { s.console.run(ctx) })
	helpers.Go(func() { s.pollGuest(ctx) })
	helpers.Go(func() { s.watchState(ctx) })
	exit := s.watchVM(ctx)
	if exit != nil {
		if s.mon != nil && exit.Signal == 0 {
			s.t.closeDisks(ctx, s.mon)
		}
		if err := s.t.dir.kill(ctx, s.t.group); err != nil && ctx.Err() == nil {
			s.t.d.log.Error("cannot kill QEMU", "task", s.t.id, "error", err)
		}
		if s.process != nil {
			s.process.reap()
		}
	}
	// Cancelling the context flushes the console's remaining output.
	s.cancel()
	helpers.Wait()
	if s.mon != nil {
		s.mon.Close()
	}
	if exit != nil {
		s.saveFinalState()
		s.t.setExit(exit)
	}
	s.t.mu.Lock()
	defer s.t.mu.Unlock()
	if s.t.supervisor == s && exit == nil {
		s.t.supervisor = nil
	}
}

// watchVM supervises the VM and returns its exit status, or nil if ctx is cancelled first.
func (s *supervisor) watchVM(ctx context.Context) *drivers.Exit {
	if exit := s.t.dir.exit(); exit != nil {
		return exit
	}
	for s.mon == nil {
		dialCtx, cancel := context.WithTimeout(ctx, qmpTimeout)
		mon, err := qmp.Dial(dialCtx, string(s.t.dir), machine.QMPSocket)
		cancel()
		switch {
		case err == nil:
			s.mon = mon
			s.t.cancelInterruptedCopy(ctx, mon)
			s.t.removeForward(ctx, mon)
			close(s.connected)
		case ctx.Err() != nil:
			return nil
		case !s.t.dir.alive():
			return s.t.recordCrash(s.process)
		default:
			s.t.d.log.Debug("cannot connect to the VM's monitor", "task", s.t.id, "error", err)
			delay.Sleep(ctx, 100*time.Millisecond)
		}
	}
	events, cancel := s.mon.Subscribe()
	defer cancel()
	eventCh := make(chan qmp.Event)
	var listener sync.WaitGroup
	listenCtx, stop := context.WithCancel(ctx)
	listener.Go(func() {
		for e, err := events.Next(listenCtx); err == nil; e, err = events.Next(listenCtx) {
			select {
			case eventCh <- e:
			case <-listenCtx.Done():
			}
		}
	})
	defer listener.Wait()
	defer stop()
	s.t.recoverInterrupted(ctx, s.mon)
	s.t.abortInterruptedMigration(ctx, s.mon)
	return s.watchEvents(ctx, eventCh)
}

// watchEvents checks the VM after each event.
func (s *supervisor) watchEvents(ctx context.Context, events <-chan qmp.Event) *drivers.Exit {
	// Also poll, because QEMU does not send an event for every change.
	const period = 10 * time.Second
	for {
		exit, err := s.checkStatus(ctx)
		wait := period
		switch {
		case ctx.Err() != nil:
			return nil
		case exit != nil:
			return exit
		case err != nil && !s.t.dir.alive():
			return s.t.recordCrash(s.process)
		case err != nil:
			wait = 50 * time.Millisecond
		case s.inPostCopy:
			wait = time.Second
		}
		select {
		case e := <-events:
			s.handleEvent(e)
		case <-s.checkCh:
		case <-time.After(wait):
		case <-ctx.Done():
			return nil
		}
	}
}

// checkStatus queries the VM's run state and acts on it.
func (s *supervisor) checkStatus(ctx context.Context) (*drivers.Exit, error) {
	if reason := lease.Standing(string(s.t.dir)); reason != "" {
		s.t.watchers.fail(reason + "; the VM is paused until this is resolved")
		return nil, nil
	}
	status, err := s.mon.Status(ctx)
	release, ok := s.t.tryAcquire()
	if !ok {
		return nil, err // an operation is in progress, and triggers another check when it finishes
	}
	defer release()
	s.noteState()
	if exit := s.checkPostCopy(ctx); exit != nil || err != nil {
		return exit, err
	}
	return s.reconcile(ctx, status)
}

// recordCrash records the exit status after QEMU has died. It returns nil if the VM is suspended
// rather than terminated.
func (t *task) recordCrash(p *process) *drivers.Exit {
	if exit := t.dir.exit(); exit != nil {
		return exit
	}
	e := &drivers.Exit{At: time.Now()}
	r, err := t.dir.record()
	if err == nil && r != nil && (r.Phase == phaseSuspended || r.Phase == phaseResuming) {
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
	if _, err := t.update(func(r *record) { r.Phase, r.PID = phaseSuspended, 0 }); err != nil {
		t.d.log.Error("cannot record that the VM is suspended", "task", t.id, "error", err)
	}
	t.watchers.setState(stateSuspended, "")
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
