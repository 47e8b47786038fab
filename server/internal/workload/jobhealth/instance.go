package jobhealth

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// loopCrashes is the number of recent crashes that make a crash loop.
	loopCrashes = 2
	// stableAfter is how long a task must run to end its crash loop.
	stableAfter = 30 * time.Second
)

// level is the severity of a finding.
type level uint8

const (
	fine level = iota
	starting
	restoring
	faulty
	exhausted // failed, and not retried
	looping
)

// finding is the state of one allocation.
type finding struct {
	alloc        *berthv1.Alloc
	level        level
	ready        bool
	task, reason string
	// evidence is the allocation whose output explains the reason, if that is not alloc.
	evidence string
	// restore is set if the finding is about a restore, which concerns a stopped VM too.
	restore bool
}

// report records a problem that makes the instance unready.
func (f *finding) report(l level, task, reason string) {
	f.ready = false
	f.warn(l, task, reason)
}

// warn records a problem, unless an earlier one is at least as severe.
func (f *finding) warn(l level, task, reason string) {
	if l > f.level {
		f.level, f.task, f.reason = l, task, reason
	}
}

func (t *tally) examine(a *berthv1.Alloc) finding {
	f := finding{alloc: a, ready: true}
	group := cmp.Or(t.View.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()), t.Job).GroupNamed(a.GetGroup())
	switch {
	case a.TimedOut():
		f.report(exhausted, "", berthv1.ReasonTimedOut)
	case a.GetStatus() == berthv1.Alloc_complete && (t.toCompletion() || mayFinish(group)):
	case a.Terminal():
		t.examineFailure(&f)
	case a.GetStatus() == berthv1.Alloc_unknown:
		f.report(faulty, "", fmt.Sprintf("node %s is unreachable", a.GetNodeName()))
	case t.examineRestore(&f):
	default:
		t.examinePredecessor(&f)
		for _, task := range a.GetTasks() {
			t.examineTask(&f, task, group)
		}
		if a.GetStatus() == berthv1.Alloc_pending {
			f.report(starting, "", cmp.Or(a.GetStatusReason(), "starting on "+a.GetNodeName()))
		} else if len(group.GetServices()) > 0 {
			t.examineServices(&f)
		}
	}
	return f
}

// examineRestore examines the volumes of a VM, and reports whether a restore is why its tasks do not run.
func (t *tally) examineRestore(f *finding) bool {
	if !t.readsVolumes {
		return false
	}
	r := volumerules.RestoreOfAlloc(t.View, f.alloc, t.Now)
	switch f.restore = r.Unfinished() || r.Incomplete(); {
	case !f.restore:
		return false
	case r.Incomplete():
		f.report(faulty, "", r.GetSummary())
	case r.GetPhase() == berthv1.RestoreStatus_writing:
		f.report(restoring, "", r.GetSummary())
	default:
		f.warn(restoring, "", r.GetSummary())
		f.ready = !f.alloc.Dormant()
		return f.alloc.Dormant()
	}
	return true
}

// mayFinish reports whether a group of a service has a task that is restarted only if it fails.
func mayFinish(g *berthv1.Group) bool {
	return slices.ContainsFunc(g.GetTasks(), func(task *berthv1.Task) bool {
		return cmp.Or(task.GetRestart(), g.GetRestart()).GetOn() == "failure"
	})
}

// examineFailure examines an allocation that has exited and has no replacement.
func (t *tally) examineFailure(f *finding) {
	task, reason, repeated := failureOf(f.alloc)
	switch {
	case !plan.Retries(t.Job, f.alloc, t.Now):
		f.report(exhausted, task, reason)
	case f.alloc.EvictedByNode():
		f.report(starting, task, reason)
	case repeated:
		f.report(looping, task, reason)
	default:
		f.report(faulty, task, reason)
	}
}

// failureOf returns the task and the cause of an allocation's failure, and reports whether the
// instance had failed before.
func failureOf(a *berthv1.Alloc) (task, reason string, repeated bool) {
	repeated = len(a.GetReschedules()) > 0
	if i := slices.IndexFunc(a.GetTasks(), (*berthv1.TaskState).GetFailed); i >= 0 {
		task = a.GetTasks()[i].GetTask()
		repeated = repeated || a.GetTasks()[i].RecentCrashes().GetCount() > 0
	}
	return task, cmp.Or(a.GetStatusReason(), "its tasks have exited"), repeated
}

// brokeGang reports whether an allocation was stopped with its gang after its own task failed.
func brokeGang(a *berthv1.Alloc) bool {
	return a.GetStopCause() == berthv1.Alloc_gang_failed && slices.ContainsFunc(a.GetTasks(), (*berthv1.TaskState).GetFailed)
}

// examinePredecessor continues the crash loop of a rescheduled instance until it is stable.
func (t *tally) examinePredecessor(f *finding) {
	a := f.alloc
	if len(a.GetReschedules()) == 0 {
		return
	}
	previous := t.View.Alloc(a.GetPreviousAlloc())
	if previous.GetStatus() != berthv1.Alloc_failed || previous.EvictedByNode() || !previous.Wanted() && !brokeGang(previous) || previous.GetJobVersion() != a.GetJobVersion() {
		return
	}
	task, reason, repeated := failureOf(previous)
	if repeated && (a.GetStatus() == berthv1.Alloc_pending || t.isRecent(a.GetStatusTime().AsTime())) {
		f.report(looping, task, reason)
		f.evidence = previous.GetId()
	}
}

// isRecent reports whether a run that began at start is not stable yet, and records when it will be.
func (t *tally) isRecent(start time.Time) bool {
	stable := start.Add(stableAfter)
	if !t.Now.Before(stable) {
		return false
	}
	if t.expires.IsZero() || stable.Before(t.expires) {
		t.expires = stable
	}
	return true
}

func (t *tally) examineTask(f *finding, task *berthv1.TaskState, group *berthv1.Group) {
	name, crashes, phase := task.GetTask(), task.RecentCrashes(), task.GetPhase()
	var event *berthv1.TaskEvent
	if events := task.GetEvents(); len(events) > 0 {
		event = events[len(events)-1]
	}
	started, last := phase == berthv1.TaskState_started, crashes.GetLast()
	switch {
	case task.GetFailed():
		f.report(faulty, name, "task "+name+" failed")
	case phase == berthv1.TaskState_dead:
		return
	case crashes.GetCount() >= loopCrashes && (!started && crashedLast(task) || t.isRecent(runStart(task))):
		f.report(looping, name, fmt.Sprintf("task %s crashed %d times: %s", name, crashes.GetCount(), last.GetMessage()))
	case !started && crashedLast(task):
		f.report(faulty, name, fmt.Sprintf("task %s crashed and is restarting: %s", name, last.GetMessage()))
	case !started && (event.GetType() == "setup failed" || event.GetType() == "waiting for its disk"):
		f.report(faulty, name, "task "+name+": "+event.GetMessage())
	case !started && event.GetType() == "preparing", task.WaitReason() != "":
		f.report(starting, name, "task "+name+": "+event.GetMessage())
	case !started && f.alloc.GetStatus() == berthv1.Alloc_running && staysUp(group, name), task.GetUpdate().GetDraining():
		f.report(starting, name, "task "+name+" is starting")
	case started && task.GetCondition() == "not ready":
		f.report(starting, name, "task "+name+" is not ready yet")
	case started && task.GetCondition() != "":
		f.report(faulty, name, "task "+name+" is "+task.GetCondition())
	}
	for _, u := range []*berthv1.TaskUpdate{task.GetUpdate(), task.GetLiveUpdate()} {
		if v := f.alloc.GetJobVersion(); u.GetFailedVersion() == v && u.GetAppliedVersion() <= v && u.GetError() != "" {
			f.warn(faulty, name, fmt.Sprintf("task %s cannot apply v%d: %s", name, v, u.GetError()))
		}
	}
}

// crashedLast reports whether a task has not started since its last crash.
func crashedLast(task *berthv1.TaskState) bool {
	last := task.RecentCrashes().GetLast()
	return last != nil && !last.GetTime().AsTime().Before(task.GetStartTime().AsTime())
}

// runStart returns when a task started after its last crash. Later restarts were planned, so the
// result is at most the longest usual restart delay after that crash.
func runStart(task *berthv1.TaskState) time.Time {
	start, limit := task.GetStartTime().AsTime(), task.RecentCrashes().GetLast().GetTime().AsTime().Add(2*time.Minute)
	if start.After(limit) {
		return limit
	}
	return start
}

// staysUp reports whether a task is a main task or a sidecar.
func staysUp(g *berthv1.Group, name string) bool {
	return slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool {
		return t.GetName() == name && (t.GetLifecycle().GetHook() == "" || t.GetLifecycle().GetSidecar())
	})
}

// examineServices reports the service instances that get no traffic.
func (t *tally) examineServices(f *finding) {
	for i := range t.View.ServicesOfAlloc(f.alloc.GetId()) {
		if i.GetReady() || i.GetStandby() && i.GetPassing() || i.LacksOnlyRole() {
			continue
		}
		f.report(starting, "", i.GetReason())
		for _, c := range i.GetChecks() {
			if c.GetOn() != "liveness" && c.GetOn() != berthv1.CheckRouting && c.GetStatus() == berthv1.CheckState_failing {
				f.report(faulty, "", fmt.Sprintf("check %s is failing: %s", c.GetCheck(), c.GetOutput()))
			}
		}
	}
}
