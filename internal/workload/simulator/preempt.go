package simulator

import (
	"github.com/berthd/berth/scheduler"
)

// canPreempt reports whether a job would fit after preempting.
func (s *simulation) canPreempt(e *entry) bool {
	if !e.Preempts || s.rough {
		return false
	}
	return s.test(&e.class.shape.preempts, func() bool { return s.mayHaveVictims(e) && len(s.victims(e)) > 0 })
}

func (s *simulation) mayHaveVictims(e *entry) bool {
	for priority := range s.byPriority {
		if priority < e.Priority {
			return true
		}
	}
	return s.cfg.Borrowing && s.fleet.Quotas().Limited(e.Namespace) && !s.rank(e).Borrows && !s.overQuota(e)
}

func (s *simulation) victims(e *entry) (victims []scheduler.Holder) {
	s.chargeSearch()
	s.withHold(s.displaces(e), func() {
		trial := scheduler.NewTrial(s.fleet, s.holdersOn, s.cfg.Disruptions)
		defer trial.Undo()
		var ways []scheduler.Way
		if e.gang() {
			ways, _ = trial.PreemptGang(e.asks, e.Priority)
		} else {
			ways = trial.Preempt(e.asks[0], e.Priority)
		}
		for _, way := range ways {
			victims = append(victims, way.Victims...)
		}
	})
	return victims
}

// preempt starts a job in place of its victims, which return to the queue.
func (s *simulation) preempt(e *entry) {
	tested, usesHold := &e.class.shape.preempts, s.displaces(e)
	gangs := map[string]bool{}
	for _, v := range s.victims(e) {
		a := s.byID[v.Alloc.GetId()]
		if a == nil || !s.release(a) || gangs[v.Gang] {
			continue
		}
		gangs[v.Gang] = v.Gang != ""
		s.enqueue(a.entry, 1)
	}
	if !s.start(e, usesHold) {
		*tested = result{version: s.version}
	}
}
