package runner

import (
	"fmt"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// op is a task's next operation.
type op string

const (
	// opIdle waits for a change.
	opIdle op = "idle"
	// opHold waits until the group allows the task to start.
	opHold op = "hold"
	// opSleep waits until the task's NotBefore.
	opSleep      op = "sleep"
	opPrepare    op = "prepare"
	opStart      op = "start"
	opRecover    op = "recover"
	opUpdate     op = "update"
	opPageOut    op = "page out"
	opRender     op = "render"
	opMigrateOut op = "depart"
	opWait       op = "wait"
	opStop       op = "stop"
	opRemove     op = "remove"
)

// stepInput is the input of the state machine.
type stepInput struct {
	rec *store.Task
	// hold is set while the group does not allow the task to start.
	hold bool
	// stop is set if the task must stop once its shutdown delay expires at stopAt.
	stop   bool
	stopAt time.Time
	// attached is set once the driver has started or recovered the task in this agent process.
	attached bool
	// stopped is set after the driver has stopped the task, until its exit is read.
	stopped bool
	// outdated is set while the driver lacks the task's latest grant.
	outdated bool
	// updateAt is the earliest time to retry the update; zero means immediately.
	updateAt time.Time
	// changed is set if the templates' inputs may have changed. renderAt is when to notify the
	// task of changed output, or zero.
	changed  bool
	renderAt time.Time
	// pageOutAt is when to page out a task on standby, or zero.
	pageOutAt time.Time
	// provenAt is when the task will count as updated, or zero.
	provenAt time.Time
	// migrateOut is set if the task is to be migrated to another node.
	migrateOut bool
	now        time.Time
}

// inShutdownDelay reports whether the task is within its shutdown delay.
func (s stepInput) inShutdownDelay() bool { return s.stop && !s.stopped && s.now.Before(s.stopAt) }

// nextOp is a task's state machine. It is pure, and each step is at most one driver operation.
func nextOp(s stepInput) op {
	switch s.rec.Phase {
	case store.Waiting:
		switch {
		case s.stop || s.rec.GiveUp != "":
			return opRemove
		case s.hold:
			return opHold
		case s.now.Before(s.rec.NotBefore):
			return opSleep
		}
		return opPrepare
	case store.Starting:
		switch {
		case s.stop || s.rec.GiveUp != "":
			return opRemove
		case s.hold:
			return opHold
		}
		return opStart
	case store.Running:
		switch {
		case !s.attached:
			return opRecover
		case !s.stopped && (s.stop && !s.inShutdownDelay() || s.rec.Restart != "" || s.rec.Unhealthy != "" || s.rec.Killed != "" || s.rec.GiveUp != ""):
			return opStop
		case s.migrateOut && !s.stop && !s.stopped:
			return opMigrateOut
		case s.outdated && !s.stopped && !s.now.Before(s.updateAt):
			return opUpdate
		case !s.stop && !s.stopped && (s.changed || !s.renderAt.IsZero() && !s.now.Before(s.renderAt)):
			return opRender
		case !s.stop && !s.stopped && !s.pageOutAt.IsZero() && !s.now.Before(s.pageOutAt):
			return opPageOut
		}
		return opWait
	case store.Exited:
		return opRemove
	}
	return opIdle
}

// nextDeadline returns the next time at which the result of nextOp changes without any new input,
// or zero.
func (s stepInput) nextDeadline() time.Time {
	var at time.Time
	sooner := func(t time.Time) {
		if !t.IsZero() && (at.IsZero() || t.Before(at)) {
			at = t
		}
	}
	if s.inShutdownDelay() {
		sooner(s.stopAt)
	}
	if s.outdated && !s.stopped {
		sooner(s.updateAt)
	}
	if !s.stop && !s.stopped {
		sooner(s.renderAt)
		sooner(s.pageOutAt)
		sooner(s.provenAt)
	}
	return at
}

// restartPolicy is a restart policy with defaults applied.
type restartPolicy struct {
	attempts        int
	interval        time.Duration
	delay, maxDelay time.Duration
	delayMode       bool // mode "delay"
	onSuccess       bool // restart after a successful exit too
	// reschedule lists the exit codes that are not restarted in place.
	reschedule *berthv1.ReschedulePolicy
}

// restartPolicyFor returns a task's policy, falling back to the group's and then to the defaults.
func restartPolicyFor(job *berthv1.Job, group *berthv1.Group, task *berthv1.Task) restartPolicy {
	r := task.GetRestart()
	if r == nil {
		r = group.GetRestart()
	}
	p := restartPolicy{attempts: 3, interval: 10 * time.Minute, delay: time.Second, maxDelay: time.Minute}
	if r != nil && r.Attempts != nil {
		p.attempts = int(r.GetAttempts())
	}
	if d := r.GetInterval().AsDuration(); d > 0 {
		p.interval = d
	}
	if r.GetDelay() != nil {
		p.delay = max(0, r.GetDelay().AsDuration())
	}
	if d := r.GetMaxDelay().AsDuration(); d > 0 {
		p.maxDelay = d
	}
	p.maxDelay = max(p.maxDelay, p.delay)
	p.delayMode = r.GetMode() == "delay"
	p.reschedule = group.GetReschedule()
	switch role := roleOf(task); role {
	case roleMain:
		p.onSuccess = job.GetType() == berthv1.Job_service || job.GetType() == berthv1.Job_system
	default:
		p.onSuccess = role.sidecar()
	}
	p.onSuccess = p.onSuccess && r.GetOn() != berthv1.RestartOnFailure
	return p
}

// restartDecision is the outcome of the restart policy for a task that has exited.
type restartDecision struct {
	restart bool
	at      time.Time // earliest start
	counts  bool      // the restart counts against the policy's attempts
	failed  bool
	reason  string
}

// decideRestart decides whether a task that has exited is restarted. It is pure.
func decideRestart(rec *store.Task, p restartPolicy, stop bool, now time.Time) restartDecision {
	ok := (rec.Exit == nil || rec.Exit.OK()) && rec.Unhealthy == ""
	switch {
	case rec.State.GetMovedTo() != "":
		return restartDecision{} // the task continues on another node
	case rec.GiveUp != "":
		return restartDecision{failed: true, reason: rec.GiveUp}
	case stop:
		return restartDecision{}
	case rec.Restart != "":
		return restartDecision{restart: true, at: now, reason: rec.Restart}
	case ok && !p.onSuccess:
		return restartDecision{}
	}
	if reason := markedExit(p.reschedule, rec.Exit); reason != "" {
		return restartDecision{failed: true, reason: reason}
	}
	recent := recentRestarts(rec.Restarts, p.interval, now)
	if len(recent) < p.attempts {
		return restartDecision{restart: true, counts: true, at: now.Add(restartDelay(p, len(recent)))}
	}
	if p.delayMode && len(recent) > 0 {
		return restartDecision{restart: true, counts: true, at: recent[0].Add(p.interval), reason: "restart attempts are exhausted for this interval"}
	}
	return restartDecision{failed: true, reason: "restart attempts are exhausted"}
}

// restartDelay returns the delay before the n-th restart of an interval, counting from 0.
func restartDelay(p restartPolicy, n int) time.Duration {
	d := p.delay
	for range n {
		if d >= p.maxDelay {
			break
		}
		d *= 2
	}
	return min(d, p.maxDelay)
}

// recentRestarts returns the restarts within the interval. Times in the future count as now,
// because the clock may have jumped.
func recentRestarts(all []time.Time, interval time.Duration, now time.Time) []time.Time {
	var recent []time.Time
	for _, t := range all {
		if t.After(now) {
			t = now
		}
		if now.Sub(t) < interval {
			recent = append(recent, t)
		}
	}
	return recent
}

// formatExit returns a human-readable exit status.
func formatExit(e *drivers.Exit) string {
	switch {
	case e == nil:
		return "never started"
	case e.Err != "":
		return e.Err
	case e.OOMKilled:
		return "OOM-killed: the task exceeded its memory limit (raise memory or memory_max in resources)"
	case e.Signal != 0:
		return "terminated by " + unix.SignalName(syscall.Signal(e.Signal))
	case e.Code != 0:
		return fmt.Sprintf("exit code %d", e.Code)
	}
	return "exited successfully"
}
