package runner

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// terminal reports whether every task has exited and been cleaned up.
func (a *alloc) terminal() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.invalid != "" || a.status == berthv1.Alloc_complete || a.status == berthv1.Alloc_failed
}

// publish records a task's latest state, and reports the allocation if that changes it.
func (a *alloc) publish(st *berthv1.TaskState, urgent bool) {
	if a.setTaskState(st, urgent) {
		a.m.allocEnded(a)
	}
}

// setTaskState is the part of publish that holds mu. It reports whether the allocation has just ended.
func (a *alloc) setTaskState(st *berthv1.TaskState, urgent bool) (ended bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	attached := a.attachment()
	a.states[st.GetTask()] = st
	if a.attachment() != attached {
		a.monitor.instances = nil
	}
	a.sendDirectives()
	before := a.status
	a.syncChecks()
	a.reportIfChanged(urgent)
	a.scheduleTick()
	ended = before != a.status && (a.status == berthv1.Alloc_complete || a.status == berthv1.Alloc_failed)
	if ended && a.ending != nil {
		close(a.ending)
		a.ending = nil
	}
	return ended
}

// nextEnd returns a channel that is closed when a task's state ends the allocation.
func (a *alloc) nextEnd() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ending == nil {
		a.ending = make(chan struct{})
	}
	return a.ending
}

// resendStatus resends the allocation's status if the servers' copy differs, as after a snapshot
// restore.
func (a *alloc) resendStatus(serverCopy *berthv1.Alloc) {
	a.mu.Lock()
	defer a.mu.Unlock() // held during Report to keep reports in order
	u := a.buildStatus()
	// Always resend services, because they cannot be compared with the servers' copy here.
	healthDiffers := u.GetHealth() != serverCopy.GetHealth() && u.GetHealth() != berthv1.Alloc_undecided
	if u.GetStatus() != serverCopy.GetStatus() || !sameStates(u.GetTasks(), serverCopy.GetTasks()) || healthDiffers || u.GetHasServices() {
		a.lastReport = u
		a.m.cfg.Reporter.Report(u, true)
	}
}

// report returns the allocation's latest status.
func (a *alloc) report() *berthv1.AllocStatusUpdate {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.buildStatus()
}

// buildStatus builds an immutable status report. It is called with mu held.
func (a *alloc) buildStatus() *berthv1.AllocStatusUpdate {
	status, reason := allocStatus(a.members())
	if a.invalid != "" {
		status, reason = berthv1.Alloc_failed, a.invalid
	} else if status == berthv1.Alloc_complete && a.interruptedBatch() {
		status, reason = berthv1.Alloc_failed, "stopped before it completed: "+a.interrupted
	}
	if status != a.status {
		a.status, a.statusSince = status, time.Now()
	}
	u := &berthv1.AllocStatusUpdate{
		AllocId: a.id, Status: status, StatusReason: reason,
		StatusTime: timestamppb.New(a.statusSince), Tasks: a.orderedStates(),
	}
	if a.panicked {
		u.HasServices = a.monitor.hasServices // withdraws them
		return u
	}
	a.addHealth(u)
	return u
}
