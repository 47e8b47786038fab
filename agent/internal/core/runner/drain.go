package runner

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// drainConnectTimeout bounds the wait for a server's first response, which has the real timeout.
	drainConnectTimeout = 2 * time.Second
	drainRetry          = 200 * time.Millisecond
	// maxPreemptedDrain bounds how long a tenant's drain_timeout can delay a job of higher priority.
	maxPreemptedDrain = 30 * time.Second

	reasonUserRestart = "requested by a user"
)

// Drainer takes allocations out of the load balancers. *session.Client implements it.
type Drainer interface {
	DrainsAllocs() bool
	DrainAlloc(ctx context.Context, allocID string, onResponse func(*berthv1.DrainAllocResponse)) error
}

// drainState is an allocation's part in the drains of its tasks. alloc.mu guards it.
type drainState struct {
	// runs holds the start time of each task's drained run. The allocation is not ready until the task
	// has started again.
	runs map[string]time.Time
	// limit ends every drain, unless it is zero.
	limit time.Time
	// timers cancel the drains in progress.
	timers map[string]drainTimer
}

type drainTimer struct {
	*time.Timer
	deadline time.Time
}

// limitDrain shortens the drains of an allocation that is lost or preempted. The caller holds mu.
func (a *alloc) limitDrain(graceful bool, now time.Time) {
	switch {
	case !graceful:
		a.drain.limit = now
	case a.drain.limit.IsZero() && a.cur.GetPreemptedBy() != "":
		a.drain.limit = now.Add(maxPreemptedDrain)
	}
	for _, timer := range a.drain.timers {
		timer.Reset(time.Until(a.drain.limited(timer.deadline)))
	}
}

func (d *drainState) limited(deadline time.Time) time.Time {
	if !d.limit.IsZero() && d.limit.Before(deadline) {
		return d.limit
	}
	return deadline
}

// setDrainDeadline has cancel called at a task's deadline, and returns the time that remains. The zero
// time stops the timer.
func (a *alloc) setDrainDeadline(task string, deadline time.Time, cancel func()) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if timer, ok := a.drain.timers[task]; ok {
		timer.Stop()
		delete(a.drain.timers, task)
	}
	if deadline.IsZero() {
		return 0
	}
	if a.drain.timers == nil {
		a.drain.timers = map[string]drainTimer{}
	}
	left := time.Until(a.drain.limited(deadline))
	a.drain.timers[task] = drainTimer{time.AfterFunc(left, cancel), deadline}
	return left
}

// serving reports whether the allocation may have requests that are worth waiting for.
func (a *alloc) serving() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.group.GetServices()) > 0 && (a.drain.limit.IsZero() || time.Now().Before(a.drain.limit)) &&
		slices.ContainsFunc(a.members(), func(m member) bool { return m.role == roleMain && m.state.GetPhase() == berthv1.TaskState_started })
}

// withdraw makes the allocation unready until a task has started again.
func (a *alloc) withdraw(task string, started time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.drain.runs == nil {
		a.drain.runs = map[string]time.Time{}
	}
	a.drain.runs[task] = started
}

// restartingTask returns a task that was drained and has not started again, or "". The caller holds mu.
func (a *alloc) restartingTask() string {
	for _, t := range a.tasks {
		started, drained := a.drain.runs[t.name]
		if st := a.states[t.name]; drained && st.GetPhase() != berthv1.TaskState_dead && st.GetStartTime().AsTime().Equal(started) {
			return t.name
		}
	}
	return ""
}

// wantsDrain reports whether a task that is about to be signalled waits for the load balancers. A failed
// task does not. Neither does a sidecar that restarts alone, because it does not affect readiness.
func (t *task) wantsDrain() bool {
	if t.drained || t.rec.Unhealthy != "" || t.rec.Killed != "" || t.rec.GiveUp != "" || t.m.cfg.Drainer == nil {
		return false
	}
	if t.rec.DrainUntil.IsZero() && !t.m.cfg.Drainer().DrainsAllocs() && t.alloc.spec("").group.GetMesh() == nil || !t.alloc.serving() {
		return false
	}
	return roleOf(t.alloc.taskSpec(t.name)) == roleMain || t.rec.Restart == "" || t.rec.Restart == reasonUserRestart
}

// drain waits until the load balancers have no request left on the allocation, or the timeout has
// passed. It returns false if ctx is cancelled. If the agent is exiting, the next agent continues.
func (t *task) drain(ctx context.Context) bool {
	if !t.wantsDrain() {
		return true
	}
	callCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer t.alloc.setDrainDeadline(t.name, time.Time{}, nil)
	start, deadline := time.Now(), t.rec.DrainUntil
	if deadline.IsZero() {
		deadline = start.Add(drainConnectTimeout)
	}
	t.alloc.setDrainDeadline(t.name, deadline, cancel)
	var result *berthv1.DrainAllocResponse
	onResponse := func(resp *berthv1.DrainAllocResponse) {
		if resp.GetDone() {
			result = resp
			return
		}
		t.alloc.withdraw(t.name, t.rec.State.GetStartTime().AsTime())
		if t.rec.DrainUntil.IsZero() {
			t.rec.DrainUntil = start.Add(resp.GetTimeout().AsDuration())
			left := t.alloc.setDrainDeadline(t.name, t.rec.DrainUntil, cancel)
			t.event("draining", fmt.Sprintf("waiting up to %s for %s", max(0, left).Round(time.Second), strings.Join(resp.GetResources(), ", ")))
		}
		t.unsaved = t.save("draining") != nil
	}
	var err error
	for callCtx.Err() == nil {
		err = t.m.cfg.Drainer().DrainAlloc(callCtx, t.alloc.id, onResponse)
		if err == nil || problem.Is(err, problem.Unsupported) || problem.Is(err, problem.Denied) {
			break
		}
		delay.Sleep(callCtx, drainRetry)
	}
	if ctx.Err() != nil {
		return false
	}
	t.drained = true
	t.recordDrain(time.Since(start).Round(time.Millisecond), result, err)
	return true
}

func (t *task) recordDrain(took time.Duration, result *berthv1.DrainAllocResponse, err error) {
	switch {
	case len(result.GetUnconfirmedNodes()) > 0:
		t.event("drained", fmt.Sprintf("after %s; the replicas on %s did not confirm", took, strings.Join(result.GetUnconfirmedNodes(), ", ")))
	case result != nil:
		t.event("drained", fmt.Sprintf("after %s", took))
	case !t.rec.DrainUntil.IsZero() && err != nil:
		t.event("drain timed out", fmt.Sprintf("stopping after %s without confirmation from the load balancers", took))
	case err != nil && !problem.Is(err, problem.Unsupported):
		t.event("not drained", "cannot ask a server for the load balancers: "+err.Error())
	}
}
