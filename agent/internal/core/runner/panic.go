package runner

import (
	"context"
	"time"

	"github.com/berthd/berth/agent/internal/core/health"
	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/scheduler/topology"
)

// A panic fails the allocation that it happened for: its tasks are stopped and cleaned up as after
// any other failure, and the reschedule policy applies. Other allocations are unaffected.

const (
	// maxPanics is the number of panics after which a task bypasses its normal stop and cleanup.
	maxPanics = 3
	// abandonTimeout is the kill timeout of such a task.
	abandonTimeout = 30 * time.Second
)

// guard calls f, which belongs to no single allocation, and logs a panic.
func (m *Manager) guard(f func()) { _ = panics.Catch(m.log, panics.Runner, f) }

// guard calls f. If f panics, guard fails the allocation and returns the error. The caller must not
// hold a.mu.
func (a *alloc) guard(f func()) error {
	err := panics.Catch(a.m.log, panics.Runner, f, "alloc", a.id)
	if err != nil {
		a.m.guard(func() { a.failAfterPanic(problem.From(err).Reason) })
	}
	return err
}

// failAfterPanic fails the allocation. It also disables checks and services, because reports
// include them and they may be what panics.
func (a *alloc) failAfterPanic(reason string) {
	a.mu.Lock()
	a.panicked = true
	a.mu.Unlock()
	a.stopTimers()
	a.fail(reason)
}

// newAlloc is like loadAlloc, but returns an invalid allocation if that panics.
func newAlloc(m *Manager, p assignedAlloc, stored *store.Content) (a *alloc) {
	if err := panics.Catch(m.log, panics.Runner, func() { a = loadAlloc(m, p, stored) }, "alloc", p.alloc.GetId()); err != nil {
		a = &alloc{m: m, id: p.alloc.GetId(), cur: p.alloc, invalid: problem.From(err).Reason, statusSince: time.Now()}
	}
	return a
}

// guardedProber fails an allocation if one of its probes panics.
type guardedProber struct {
	health.Prober
	alloc *alloc
}

func (p guardedProber) Probe(ctx context.Context) (o health.Outcome) {
	_ = p.alloc.guard(func() { o = p.Prober.Probe(ctx) }) // a panic stops the check, so o is ignored
	return o
}

// handlePanic fails a task whose step panicked, and waits before the next step.
func (t *task) handlePanic(ctx context.Context, cause error) {
	reason := problem.From(cause).Reason
	if t.rec.GiveUp == "" && t.rec.Phase != store.Dead {
		t.rec.GiveUp, t.unsaved = reason, true
	}
	if t.lastReason != reason {
		t.lastReason = reason
		t.event("panic", reason)
	}
	if t.panics++; t.panics >= maxPanics {
		t.m.guard(func() { t.abandon(ctx) })
	}
	t.m.guard(func() { t.publish(true) })
	delay.Sleep(ctx, min(time.Duration(t.panics-1)*firstRetry, maxRetry))
}

// abandon ends a task whose normal stop or cleanup keeps panicking. A task that may still be
// running is never reported as dead, because its grant would be given to another allocation.
func (t *task) abandon(ctx context.Context) {
	d, err := t.driver()
	switch {
	case t.rec.Phase == store.Dead:
		return
	case t.rec.Phase != store.Running:
	case err != nil || !t.attached || d.Stop(ctx, taskID(t.key.Alloc, t.key.Task), "SIGTERM", abandonTimeout) != nil:
		return
	default:
		t.recordExit(&drivers.Exit{Err: t.rec.GiveUp, At: time.Now()}, "exited")
		t.unsaved = true
		return // the normal cleanup may still work
	}
	t.m.cpuOwners.set(t, topology.CPUSet{})
	t.m.guard(func() {
		if err := t.alloc.release(ctx, t.name); err != nil {
			t.log.Warn("cannot tear down the allocation after a panic", "error", err)
		}
	})
	_ = t.m.cfg.Layout.dropHandle(t.key) // a stale copy is read only if the store is lost
	if err := t.m.cfg.Layout.dropSecrets(t.key); err != nil {
		t.log.Warn("cannot delete the task's secrets directory", "error", err)
	}
	t.hooks.discard()
	t.applyDecision(restartDecision{failed: true, reason: t.rec.GiveUp}, time.Now())
	t.unsaved = true
}
