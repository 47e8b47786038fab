package simulator

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/scheduler"
)

// claim holds the capacity that a job gets from allocations that are stopping.
type claim struct {
	entry *entry
	rank  queuepolicy.Job
	hold  *scheduler.Hold
	// due is when the allocations have exited.
	due   time.Time
	tests tests
}

// canPreempt reports whether a job would fit after preempting.
func (s *simulation) canPreempt(e *entry) bool {
	if !e.Preempts || s.rough {
		return false
	}
	return s.test(&s.testsOf(e, s.displaces(e)).preempts, func() bool { return s.mayHaveVictims(e) && len(s.ways(e, 1)) > 0 })
}

func (s *simulation) mayHaveVictims(e *entry) bool {
	for priority := range s.byPriority {
		if priority < e.Priority {
			return true
		}
	}
	return s.stopping > 0 || s.cfg.Borrowing && s.fleet.Quotas().Limited(e.Namespace) && !s.rank(e).Borrows && !s.overQuota(e)
}

// ways plans the preemptions for a job's gang, or else for up to n instances.
func (s *simulation) ways(e *entry, n int) (ways []scheduler.Way) {
	s.chargeSearch()
	s.withAccess(e, s.displaces(e), func() {
		trial := scheduler.NewTrial(s.fleet, s.holdersOn, s.cfg.Disruptions)
		defer trial.Undo()
		if e.gang() {
			ways, _ = trial.PreemptGang(e.asks, e.Priority)
		} else {
			ways = trial.Preempt(e.asksFor(n)[0], e.Priority)
		}
	})
	return ways
}

// preempt stops the victims for a job's waiting asks, if there are any, and claims their capacity.
func (s *simulation) preempt(e *entry) {
	if !s.canPreempt(e) {
		return
	}
	n := e.waiting
	if s.cfg.Gate != nil {
		n = 1 // the gate has admitted one
	}
	ways, displaces, due := s.ways(e, n), s.displaces(e), s.now.Add(stopDelay)
	gangs := map[string]bool{}
	for _, way := range ways {
		if displaces {
			s.head.noteOvertaking(e, way.NodeID)
		}
		for _, v := range way.Victims {
			s.evict(s.byID[v.Alloc.GetId()], due, gangs)
		}
	}
	e.claim = &claim{entry: e, rank: s.rank(e), hold: s.fleet.HoldWays(e.asksFor(n), ways, s.now), due: due}
	s.claims = append(s.claims, e.claim)
	s.at(due, func() {})
	s.admitArrivals()
	s.freed()
}

// evict stops a victim, whose job returns to the queue. gangs holds the gangs that already do.
func (s *simulation) evict(a *allocation, exit time.Time, gangs map[string]bool) {
	s.stopping++
	a.Ending, a.evicted = true, true
	s.byNode[a.Alloc.GetNodeId()][s.position(a)] = a.Holder
	s.add(event{at: exit, exits: a})
	s.reportStop(a)
	switch e := a.entry; {
	case a.Gang != "":
		a.requeues, gangs[a.Gang] = !gangs[a.Gang], true
	case e.MaxParallel > 0 && e.running+e.waiting >= e.MaxParallel: // it counts against max_parallel until it exits
		a.requeues = true
	default:
		s.requeue(a)
	}
}

// dueClaimant returns the first job whose victims have exited, by priority and arrival, or nil.
func (s *simulation) dueClaimant() *entry {
	var first *claim
	for _, c := range s.claims {
		if !c.due.After(s.now) && (first == nil || cmp.Or(cmp.Compare(first.rank.Priority, c.rank.Priority), cmp.Compare(c.rank.Seq, first.rank.Seq)) < 0) {
			first = c
		}
	}
	if first == nil {
		return nil
	}
	return first.entry
}

// releaseClaim releases a claim, which may be nil.
func (s *simulation) releaseClaim(c *claim) {
	if c == nil {
		return
	}
	c.hold.Release()
	if s.claims = slices.DeleteFunc(s.claims, func(o *claim) bool { return o == c }); c.entry.claim == c {
		c.entry.claim = nil
	}
	s.freed()
}
