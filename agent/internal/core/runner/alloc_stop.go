package runner

import (
	"slices"
	"time"

	"github.com/berthd/berth/agent/internal/workload/checkpoint"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// stop stops the group permanently. The allocation is deregistered from discovery immediately, and
// then its tasks are stopped. If graceful is set and a main task is running, the tasks are stopped
// only after shutdown_delay, or the grace period of a checkpoint.
func (a *alloc) stop(reason string, graceful bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	if a.stopReason == "" {
		a.stopReason, a.monitor.stopAt = reason, now
		delay, hold := a.stopDelay(), checkpoint.HoldUntil(a.job, a.group, a.cur, now)
		running := slices.ContainsFunc(a.members(), func(m member) bool { return m.role == roleMain && m.state.GetPhase() == berthv1.TaskState_started })
		if graceful && running && delay > 0 {
			a.monitor.stopAt = a.stopOrderedAt(now).Add(delay)
		}
		if graceful && running && hold.After(a.monitor.stopAt) {
			a.monitor.stopAt = hold
		}
	} else if !graceful {
		a.monitor.stopAt = now
	}
	a.limitDrain(graceful, now)
	a.syncChecks()
	if a.monitor.active && a.monitor.hasServices {
		a.reportIfChanged(true)
	}
	a.sendDirectives()
	a.scheduleTick()
}

// stopOrderedAt returns when the stop was ordered. Tasks persist this time, so it may predate an
// agent restart. The caller holds mu.
func (a *alloc) stopOrderedAt(now time.Time) time.Time {
	earliest := now
	for _, t := range a.tasks {
		t.mu.Lock()
		if at := notAfter(t.stopTimes.group, now); at.Before(earliest) {
			earliest = at
		}
		t.mu.Unlock()
	}
	for _, t := range a.tasks {
		t.updateAndWake(func() { t.stopTimes.group = earliest })
	}
	return earliest
}

// isStopping reports whether the group is within its shutdown_delay, in which case a task that exits
// is not restarted. The delay may have begun before an agent restart.
func (a *alloc) isStopping(task string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	role := roleOf(a.group.TaskNamed(task))
	return a.stopReason != "" && !role.sidecar() && role != rolePoststop
}

// sendDirectives sends each task its current directive. It is called with mu held, so that directives
// arrive in order.
func (a *alloc) sendDirectives() {
	reason := a.stopReason
	if a.monitor.stopAt.After(time.Now()) {
		reason = "" // the shutdown delay has not passed
	}
	for i, d := range directives(a.members(), reason) {
		t := a.tasks[i]
		if a.cur.Dormant() {
			d = a.dormantDirective(i, d)
		}
		t.applyDirective(d, a.group.TaskNamed(t.name).GetShutdownDelay().AsDuration())
	}
}

// fail stops the group and fails the allocation. Sidecars and poststop tasks are handled as for
// any other failure.
func (a *alloc) fail(reason string) { a.failWithEvent("killing", reason) }

// failWithEvent is like fail, and gives the task event that records the reason the given type.
func (a *alloc) failWithEvent(event, reason string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, m := range a.members() {
		if t := a.tasks[i]; !m.role.sidecar() && m.role != rolePoststop {
			t.updateAndWake(func() { t.giveUp, t.giveUpEvent = reason, event })
		}
	}
}
