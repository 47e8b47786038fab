package simulator

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/scheduler"
)

// turn is one evaluation of a job: it starts what fits, and preempts for the rest.
func (s *simulation) turn(e *entry) {
	waiting, old := e.waiting, e.claim
	s.revision++
	if s.startAll(e) {
		s.preempt(e)
	}
	s.releaseClaim(old)
	switch h := s.head; {
	case h == nil || h.entry != e:
	case e.waiting < waiting || e.claim != nil:
		s.releaseHead()
	case !h.hold.Valid():
		s.replanHead()
	}
}

// startAll starts as many instances as the job may in one turn. It reports whether one did not fit.
func (s *simulation) startAll(e *entry) (unplaced bool) {
	for left := s.fairCount(e); left > 0 && !s.stopped; {
		if !s.admits(e) || s.quotaIsHeld(e) {
			return false
		}
		if !s.fits(e, s.mayUseHold(e)) {
			return true
		}
		if s.protectQueue(e); s.quotaIsHeld(e) {
			return false
		}
		n := left
		if s.cfg.Gate != nil || s.quotaHold(e.account.namespace) != nil && s.quotaHold(e.account.namespace).IsHead {
			n = 1 // each instance is checked
		}
		if s.start(e, n) < n {
			return true
		}
		left -= n
	}
	return false
}

// fairCount returns how many times a job may place its asks before a rival has its turn.
func (s *simulation) fairCount(e *entry) int {
	if e.gang() {
		return 1
	}
	if e.waiting == 1 || e.claim != nil || s.policy.Share == nil && s.policy.UserShare == nil {
		return e.waiting
	}
	movesHold := s.isHead(e) || s.head != nil && s.overtaken(e) != nil
	first := func(competes func(*account) bool) *entry {
		return s.first(s.classes, s.compare, func(c *class) *entry {
			switch {
			case c.priority != e.Priority || !competes(c.account):
				return nil
			case movesHold:
				return c.entries[0]
			case s.mayTakeHold(c, e):
				return cmp.Or(s.wantsHold(c), s.startable(c))
			}
			return s.startable(c)
		})
	}
	var rivals queuepolicy.Rivals
	ns := e.account.namespace
	if r := first(func(a *account) bool { return s.policy.Share != nil && a.namespace != ns }); r != nil {
		rivals.Namespace = r.Namespace
	}
	if r := first(func(a *account) bool { return s.policy.UserShare != nil && a.namespace == ns && a != e.account }); r != nil {
		rivals.User = &r.account.user
	}
	return s.policy.FairCount(s.rank(e), rivals, e.waiting, e.class.shape.need, s.capacity, ns.weight)
}

// mayTakeHold reports whether the placements of e can move the hold to a class.
func (s *simulation) mayTakeHold(c *class, e *entry) bool {
	if s.cfg.NoHolds || s.rough {
		return false
	}
	return s.head == nil || queuepolicy.MayTakeHold(s.rank(c.entries[0]), s.rank(e), s.headState())
}

// withAccess calls fn with the claims that a job may use released, and also the hold if usesHold is set.
func (s *simulation) withAccess(e *entry, usesHold bool, fn func()) {
	for _, c := range s.claims {
		if c.entry == e || s.policy.Outranks(s.rank(e), c.rank) {
			inner := fn
			fn = func() { c.hold.Suspend(inner) }
		}
	}
	s.withHold(usesHold, fn)
}

// asksFor returns a job's gang, or else n instances.
func (e *entry) asksFor(n int) []*scheduler.Ask {
	if e.gang() || n == 1 {
		return e.asks
	}
	ask := *e.asks[0]
	ask.Count = n
	return []*scheduler.Ask{&ask}
}

// place places a job's gang on the fleet, or else up to n instances.
func (s *simulation) place(e *entry, n int, usesHold bool) (placed []scheduler.Placement) {
	s.withAccess(e, usesHold, func() {
		if e.gang() {
			placed, _ = scheduler.PlaceGang(s.fleet, e.asks)
		} else {
			placed, _ = scheduler.Place(s.fleet, e.asksFor(n))
		}
	})
	s.steps += fitSteps * max(len(placed), e.asks[0].Count)
	return placed
}

// fits reports whether a job can be placed now.
func (s *simulation) fits(e *entry, usesHold bool) bool {
	return s.test(&s.testsOf(e, usesHold).fits, func() bool {
		placed := s.place(e, 1, usesHold)
		for _, p := range placed {
			s.fleet.Undo(e.asks[p.Ask].Group, p)
		}
		return len(placed) > 0
	})
}

// tests caches what a job can do with or without the held capacity.
type tests struct{ fits, preempts result }

func (s *simulation) testsOf(e *entry, usesHold bool) *tests {
	switch {
	case e.claim != nil:
		return &e.claim.tests
	case usesHold && s.head != nil:
		return &e.class.shape.inHold
	}
	return &e.class.shape.outside
}

// start places a job's asks up to n times, and returns how many times they fitted.
func (s *simulation) start(e *entry, n int) (started int) {
	start, usesHold := Start{Job: e.index, Time: s.now, BackfillUntil: s.backfillUntil(), Rough: s.rough}, s.mayUseHold(e)
	displaces := s.displaces(e)
	placed := s.placeNext(e, n, usesHold)
	if len(placed) == 0 {
		s.testsOf(e, usesHold).fits = result{version: s.version}
		return 0
	}
	size := 1
	if e.gang() {
		size = len(placed)
	}
	for start.Placements = range slices.Chunk(placed, size) {
		if displaces {
			for _, p := range start.Placements {
				s.head.noteOvertaking(e, p.NodeID)
			}
		}
		if e.Instances != nil {
			start.Instance = e.idle[0]
			e.removeIdle(0)
		}
		s.grant(e, start.Placements, start.Instance, s.now)
		s.dequeue(e)
		s.stopped = s.stopped || !s.visit(start)
	}
	return len(placed) / size
}
