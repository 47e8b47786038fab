// Package queuepolicy orders pending jobs and decides which of them may use the capacity that is
// held for the job at the head of the queue. It has no side effects, and the servers and the
// simulator share it.
package queuepolicy

import (
	"cmp"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Job is a pending job.
type Job struct {
	Namespace string
	// User is the ID of the user that the job is charged to, or empty.
	User     string
	Priority uint32
	// Seq increases in the order in which jobs began to wait.
	Seq uint64
	// Borrows is set if the job can start only by borrowing quota.
	Borrows bool
	// MaxRunTime is zero if the job has no limit.
	MaxRunTime time.Duration
}

// Head is the job at the head of the queue, for which capacity is held.
type Head struct {
	Job
	// Start is the time by which all held capacity will be free, or zero if that is unknown.
	Start time.Time
	// Horizon is the last deadline of the allocations that the job's first hold waited for. A new plan
	// does not move it, so backfill cannot postpone the job repeatedly.
	Horizon time.Time
	// Progressed is set once the hold has collected capacity from an allocation that exited.
	Progressed bool
}

// Policy is the order of the queue. The zero value orders by priority, then by arrival.
type Policy struct {
	// Share returns a namespace's weighted dominant share. Nil disables fair share.
	Share func(namespace string) float64
	// UserShare returns the share of a user within a namespace. Nil treats all users as one.
	UserShare func(namespace, user string) float64
	// PastUse is set if the shares include past use.
	PastUse bool
}

// Compare returns a negative number if a is ahead of b. Jobs within their quota come before
// borrowers. Ties are broken by higher priority, then the namespace's lower share, then the user's,
// then earlier arrival.
func (p Policy) Compare(a, b Job) int {
	order, _ := p.Explain(a, b)
	return order
}

// Explain is like Compare, and also returns the rule that decides.
func (p Policy) Explain(a, b Job) (int, berthv1.QueuedJob_Rule) {
	if c := compareRank(a, b); c != 0 {
		if a.Borrows != b.Borrows {
			return c, berthv1.QueuedJob_borrowing
		}
		return c, berthv1.QueuedJob_lower_priority
	}
	if p.Share != nil && a.Namespace != b.Namespace {
		if c := cmp.Compare(p.Share(a.Namespace), p.Share(b.Namespace)); c != 0 {
			return c, berthv1.QueuedJob_namespace_share
		}
	}
	// Users of namespaces with equal shares are compared too, or the order would not be transitive.
	if p.UserShare != nil && (a.Namespace != b.Namespace || a.User != b.User) {
		if c := cmp.Compare(p.UserShare(a.Namespace, a.User), p.UserShare(b.Namespace, b.User)); c != 0 {
			return c, berthv1.QueuedJob_user_share
		}
	}
	return cmp.Compare(a.Seq, b.Seq), berthv1.QueuedJob_arrival
}

func compareRank(a, b Job) int {
	switch {
	case a.Borrows == b.Borrows:
		return cmp.Compare(b.Priority, a.Priority)
	case a.Borrows:
		return 1
	}
	return -1
}

// Outranks reports whether a is ahead of b regardless of shares and arrival.
func (Policy) Outranks(a, b Job) bool { return compareRank(a, b) < 0 }

// Displaces reports whether j replaces head as the job at the head of the queue. Once the hold has
// progressed, j must outrank head. Without this rule, shares, which change with every placement,
// could repeatedly move the hold to another job before it is complete.
func (p Policy) Displaces(j Job, head Head) bool {
	return p.Outranks(j, head.Job) || !head.Progressed && p.Compare(j, head.Job) < 0
}

// MayUseHold reports whether j may be placed in the capacity that is held for head. That is
// allowed if j displaces head, or if j is backfill that is certain to exit before BackfillUntil.
// A tie does not count. It arises when the hold waits for an element of j that has just started, and
// only a simulation starts the next element at the same instant.
func (p Policy) MayUseHold(j Job, head Head, now time.Time) bool {
	return p.Displaces(j, head) || j.MaxRunTime > 0 && now.Add(j.MaxRunTime).Before(p.BackfillUntil(head))
}

// BackfillUntil returns the time before which backfill must exit, or zero if there can be none.
//
// Past use keeps one namespace ahead for hours, so its large gangs get holds sooner and more often.
// Their capacity would be idle whenever one blocking allocation has no deadline. With past use, such
// a hold therefore admits backfill until its horizon.
func (p Policy) BackfillUntil(head Head) time.Time {
	if head.Start.IsZero() && p.PastUse {
		return head.Horizon
	}
	return head.Start
}

// DominantShare returns the largest ratio of used to capacity over all resources, divided by
// weight. A weight of 0 counts as 1. resource is "cpu", "memory", "disk" or a device kind, and
// empty if nothing is used. Among equal ratios, the first name in alphabetical order wins.
func DominantShare(used, capacity scheduler.Use, weight uint32) (share float64, resource string) {
	consider := func(name string, used, capacity uint64) {
		if used == 0 || capacity == 0 {
			return
		}
		if s := float64(used) / float64(capacity); s > share || s == share && name < resource {
			share, resource = s, name
		}
	}
	consider("cpu", used.CPUMilli, capacity.CPUMilli)
	consider("memory", used.MemoryMiB, capacity.MemoryMiB)
	consider("disk", used.DiskMiB, capacity.DiskMiB)
	for kind, n := range used.DevicesMilli {
		consider(kind, n, capacity.DevicesMilli[kind])
	}
	return share / float64(max(weight, 1)), resource
}
