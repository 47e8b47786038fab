package reconcile

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The members of a gang usually crash soon after one of their nodes is lost, and before the servers
// notice the loss. Whether an attempt uses a retry is therefore decided only after every member has
// exited or is lost.

// ending describes why a gang's attempt ends. The zero value means that it continues.
type ending struct {
	cause berthv1.Alloc_StopCause
	// reason is the human-readable reason for stopping the remaining members.
	reason string
	// evicted is a preempted member, or nil. The remaining members are then evicted too.
	evicted *berthv1.Alloc
}

func interruptedBy(a *berthv1.Alloc, event string) ending {
	return ending{cause: berthv1.Alloc_gang_interrupted, reason: "its gang is stopping: " + memberName(a) + " " + event}
}

func lostNode(a *berthv1.Alloc) ending { return interruptedBy(a, "lost its node") }

// endOf returns why the gang's latest attempt has ended, if it has.
func (r *reconciler) endOf(x *gang) (end ending) {
	for _, a := range x.members {
		if e := r.endOfMember(a); e.cause > end.cause || e.cause == end.cause && e.evicted != nil && end.evicted == nil {
			end = e
		}
	}
	if end.cause == berthv1.Alloc_gang_failed {
		if i := slices.IndexFunc(x.members, func(a *berthv1.Alloc) bool { return !a.Ended() && !r.nodeUp(a) }); i >= 0 {
			return lostNode(x.members[i])
		}
		if i := slices.IndexFunc(x.members, r.lostDevice); i >= 0 {
			return interruptedBy(x.members[i], "lost a device")
		}
	}
	return end
}

// endOfMember returns how one member ends its gang's attempt, if it does.
func (r *reconciler) endOfMember(a *berthv1.Alloc) ending {
	switch {
	case a.GetDesired() == berthv1.Alloc_evict:
		return ending{cause: berthv1.Alloc_gang_interrupted, reason: a.GetDesiredReason(), evicted: a}
	case a.GetStopCause() > berthv1.Alloc_gang_failed:
		return ending{cause: a.GetStopCause(), reason: cmp.Or(a.GetDesiredReason(), "its gang is stopping")}
	case a.GetStatus() == berthv1.Alloc_lost:
		return lostNode(a)
	case a.EvictedByNode():
		return interruptedBy(a, "was evicted by its node")
	case lostByHost(a):
		return interruptedBy(a, "was lost by its host")
	case r.Job.GetStatus() != berthv1.Job_dead && stoppedEarlier(a):
		return interruptedBy(a, "was stopped")
	case a.TimedOut():
		return ending{cause: berthv1.Alloc_gang_failed, reason: "its gang is stopping: " + describeFailure(a)}
	case a.GetStopCause() == berthv1.Alloc_gang_failed:
		return ending{cause: berthv1.Alloc_gang_failed, reason: a.GetDesiredReason()}
	case !a.Wanted():
		return interruptedBy(a, "was stopped")
	case r.memberFailed(a):
		return ending{cause: berthv1.Alloc_gang_failed, reason: "its gang is stopping: " + describeFailure(a)}
	}
	return ending{}
}

// memberFailed reports whether a member has failed on its own. A service fails by exiting.
func (r *reconciler) memberFailed(a *berthv1.Alloc) bool {
	return a.TimedOut() || a.GetStatus() == berthv1.Alloc_failed || a.Ended() && a.Wanted() && !r.toCompletion()
}

func describeFailure(a *berthv1.Alloc) string {
	switch code := a.LastExit().ShellCode(); {
	case a.TimedOut():
		return memberName(a) + " " + berthv1.ReasonTimedOut
	case code != 0:
		return fmt.Sprintf("%s failed with exit code %d", memberName(a), code)
	}
	return memberName(a) + " failed"
}

// endAttempt stops the members that still run. Once none does, it retries or fails the gang.
func (r *reconciler) endAttempt(x *gang, end ending) {
	superseded := slices.ContainsFunc(x.members, func(a *berthv1.Alloc) bool { return r.outdated(r.groups[a.GetGroup()], a) })
	if r.stopMembers(x, end) > 0 {
		r.waiting++
		r.reason = fmt.Sprintf("stopping attempt %d of the gang", x.attempt())
		return
	}
	timedOut := slices.IndexFunc(x.members, (*berthv1.Alloc).TimedOut)
	switch {
	case superseded:
		r.startAttempt(x, Ask{})
	case timedOut >= 0:
		r.failGang(x, x.members[timedOut])
	case end.cause == berthv1.Alloc_gang_failed:
		r.retryGang(x)
	case r.noRequeue():
		r.failed++
		r.gangFailure = statusNoRequeue
	default:
		next := Ask{Reschedules: x.history()}
		if i := slices.IndexFunc(x.members, (*berthv1.Alloc).GetMoved); i >= 0 {
			next.Penalised = x.members[i].GetNodeId()
		}
		r.startAttempt(x, next)
	}
}

// stopMembers stops a gang's members and records the cause, which a later report from a lost node
// must not change. It returns the number of members whose exit is awaited, and replaces the others
// in x by their stopped form.
func (r *reconciler) stopMembers(x *gang, end ending) (stopping int) {
	recorded := end.cause == berthv1.Alloc_gang_failed // implied by the failed member
	for i, a := range x.members {
		recorded = recorded || a.GetStopCause() >= end.cause
		if !a.Terminal() && r.nodeUp(a) {
			stopping++
		}
		if !active(a) {
			continue
		}
		c := lost(r.lostReason(a))
		if r.nodeUp(a) {
			c = &berthv1.AllocChange{Desired: berthv1.Alloc_stop.Enum(), DesiredReason: end.reason}
			if end.evicted != nil {
				c.Desired, c.PreemptedBy = berthv1.Alloc_evict.Enum(), end.evicted.GetPreemptedBy()
			}
			r.live++
		}
		c.StopCause, recorded = end.cause, true
		r.change(a, c)
		r.groups[a.GetGroup()].outcome.Stopped++
		x.members[i] = a.ShallowCopy()
		x.members[i].Desired = c.GetDesired()
	}
	if !recorded && len(x.members) > 0 {
		r.change(x.members[0], &berthv1.AllocChange{StopCause: end.cause})
	}
	return stopping
}

// retryGang applies the reschedule policy of the failed member's group to the whole gang.
func (r *reconciler) retryGang(x *gang) {
	a := r.culprit(x)
	g := r.groups[a.GetGroup()]
	switch verdict, at := r.reschedule(g, a); verdict {
	case verdictExhausted:
		r.failGang(x, a)
	case verdictDelayed:
		r.waiting++
		r.wake(at)
		r.reason = fmt.Sprintf("waiting to retry the gang: %s in attempt %d", describeFailure(a), x.attempt())
	default:
		r.startAttempt(x, Ask{Penalised: a.GetNodeId(), Reschedules: r.rescheduleHistory(g, a)})
	}
}

func (r *reconciler) failGang(x *gang, culprit *berthv1.Alloc) {
	r.failed++
	r.gangFailure = fmt.Sprintf("the gang failed in attempt %d: %s", x.attempt(), describeFailure(culprit))
}

// culprit returns the failed member that decides the retry: one with a fatal exit code, else one
// with a retryable code, else the first to exit.
func (r *reconciler) culprit(x *gang) *berthv1.Alloc {
	failed := slices.DeleteFunc(slices.Clone(x.members), func(a *berthv1.Alloc) bool { return !r.memberFailed(a) })
	if len(failed) == 0 {
		return x.members[0]
	}
	class := func(a *berthv1.Alloc) exitClass { return classifyExit(r.groups[a.GetGroup()], a) }
	exitTime := func(a *berthv1.Alloc) time.Time {
		return cmp.Or(a.LastExit().GetTime(), a.GetStatusTime()).AsTime()
	}
	return slices.MinFunc(failed, func(a, b *berthv1.Alloc) int {
		return cmp.Or(cmp.Compare(class(b), class(a)), exitTime(a).Compare(exitTime(b)))
	})
}
