package plan

import (
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// claim holds the capacity that a job gets from its preemption victims, or from its own stopping
// predecessors, while they exit. Only jobs that outrank the owner may use that capacity.
//
// Claims are not replicated. Each evaluation of a job replaces its claims, and a new leader
// evaluates the preemptors first.
type claim struct {
	job  *job
	rank queuepolicy.Job
	hold *scheduler.Hold
	// instances is the number of instances that the hold is for.
	instances int
	// usage is what those instances add to the usage of the job's user.
	usage queuepolicy.UserUsage
	// fresh is set during the evaluation that created the claim.
	fresh bool
}

// claim reserves the capacity that a job's planned preemptions will free.
func (l *Loop) claim(j *job, rank queuepolicy.Job, asks []*scheduler.Ask, ways []scheduler.Way) {
	c := &claim{job: j, rank: rank, hold: l.fleet.HoldWays(asks, ways, j.work.now), instances: len(ways), usage: usageOfWays(asks, ways), fresh: true}
	j.claims = append(j.claims, c)
	l.claimants[j] = struct{}{}
	for _, node := range c.hold.Nodes() {
		l.claims[node] = append(l.claims[node], c)
	}
}

// releaseClaims releases a job's claims, except the fresh ones.
func (l *Loop) releaseClaims(j *job) {
	if len(j.claims) == 0 {
		return
	}
	renewed, shrunk := map[string]bool{}, 0
	for _, c := range j.claims {
		if !c.fresh {
			shrunk += c.instances
			continue
		}
		shrunk -= c.instances
		for _, node := range c.hold.Nodes() {
			renewed[node] = true
		}
	}
	j.claims = slices.DeleteFunc(j.claims, func(c *claim) bool {
		if c.fresh {
			c.fresh = false
			return false
		}
		c.hold.Release()
		for _, node := range c.hold.Nodes() {
			if l.claims[node] = slices.DeleteFunc(l.claims[node], func(o *claim) bool { return o == c }); len(l.claims[node]) == 0 {
				delete(l.claims, node)
			}
			// Renewing a claim frees nothing, and treating it as if it did would wake the job forever.
			if shrunk > 0 || !renewed[node] {
				l.markNodeFreed(node)
			}
		}
		return true
	})
	if len(j.claims) == 0 {
		delete(l.claimants, j)
	}
	if shrunk > 0 && l.caps.ledger != nil {
		l.markDirty(l.caps.dirty, j.subject.User)
	}
}

// ageClaims marks the claims of an abandoned evaluation as no longer fresh, so that the next
// evaluation can use their capacity.
func (j *job) ageClaims() {
	for _, c := range j.claims {
		c.fresh = false
	}
}

// wakeClaimants retries the jobs with a claim on a node that has changed or freed capacity.
func (l *Loop) wakeClaimants(node string, now time.Time) {
	for _, c := range l.claims[node] {
		l.await(c.job)
		l.retry(c.job, now)
	}
}

// resumePreemptors restores the claims of the blocked jobs for which an earlier leader evicted
// allocations. It evaluates these jobs before other jobs of the same priority.
func (l *Loop) resumePreemptors(evicted []*berthv1.Alloc, now time.Time) {
	for _, a := range evicted {
		if j := l.jobs[preemptor(a.GetPreemptedBy())]; j != nil && j.blockedEval != nil {
			l.wakeInOrder(j)
			l.schedule(j, now, berthv1.Evaluation_alloc_changed)
		}
	}
}

// preemptor parses the job from "namespace/job/group".
func preemptor(by string) jobKey {
	namespace, rest, _ := strings.Cut(by, "/")
	name, _, _ := strings.Cut(rest, "/")
	return jobKey{namespace, name}
}

// holdAccess decides which held capacity a job may use.
type holdAccess struct {
	job    *job
	rank   queuepolicy.Job
	policy queuepolicy.Policy
	now    time.Time
	// backfill is set for placements that start now. A placement that needs preemption starts at
	// an unknown time, so it cannot be guaranteed to finish before the job at the head of the
	// queue starts.
	backfill bool
}

func (a holdAccess) opensClaim(c *claim) bool {
	if c.job == a.job {
		return !c.fresh
	}
	return a.policy.Outranks(a.rank, c.rank)
}

func (a holdAccess) opensHead(h *head) bool {
	switch {
	case h == nil:
		return false
	case h.job == a.job:
		return true
	case a.backfill:
		return a.policy.MayUseHold(a.rank, h.state(), a.now)
	}
	return a.policy.Displaces(a.rank, h.state())
}

// access returns the holdAccess of a job that wants to place asks now.
func (l *Loop) access(j *job, asks []*scheduler.Ask, backfill bool) holdAccess {
	a := holdAccess{job: j, rank: l.rank(j, asks), backfill: backfill}
	if l.head != nil {
		a.policy, a.now = l.order().Policy, time.Now()
	}
	return a
}

// withAccess calls fn with the holds that a job may use temporarily released.
func (l *Loop) withAccess(a holdAccess, fn func()) {
	open, _ := l.partitionHolds(a)
	suspend(open, fn)
}

// partitionHolds returns the holds that a job may use, and the others.
func (l *Loop) partitionHolds(a holdAccess) (open, closed []*scheduler.Hold) {
	add := func(h *scheduler.Hold, opens bool) {
		if opens {
			open = append(open, h)
		} else {
			closed = append(closed, h)
		}
	}
	for j := range l.claimants {
		for _, c := range j.claims {
			add(c.hold, a.opensClaim(c))
		}
	}
	if l.head != nil {
		add(l.head.hold, a.opensHead(l.head))
	}
	return open, closed
}

// openHoldsOn returns the holds on a node that a job may use.
func (l *Loop) openHoldsOn(node string, a holdAccess) (open []*scheduler.Hold) {
	for _, c := range l.claims[node] {
		if a.opensClaim(c) {
			open = append(open, c.hold)
		}
	}
	if l.head.covers(node) && a.opensHead(l.head) {
		open = append(open, l.head.hold)
	}
	return open
}

// holdsOn returns all holds on a node.
func (l *Loop) holdsOn(node string) (holds []*scheduler.Hold) {
	for _, c := range l.claims[node] {
		holds = append(holds, c.hold)
	}
	if l.head.covers(node) {
		holds = append(holds, l.head.hold)
	}
	return holds
}

// suspend calls fn with the holds temporarily released.
func suspend(holds []*scheduler.Hold, fn func()) {
	if len(holds) == 0 {
		fn()
		return
	}
	holds[0].Suspend(func() { suspend(holds[1:], fn) })
}
