package simulator

import (
	"maps"
	"slices"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Change replaces or deletes nodes, namespaces, reservations or the scheduler's configuration at a time. Resources
// are ignored, and a deleted namespace keeps its settings for the jobs that remain. Either set may be nil.
type Change struct {
	Time         time.Time
	Put, Deleted *berthv1.SchedulingTrace_Settings
	// Silent, if set instead, is the ID of a node that reports no exits from now on. A later change marks it down.
	Silent string
}

func (s *simulation) apply(c Change) {
	if c.Silent != "" {
		s.outageOf(c.Silent)
		return
	}
	for _, n := range c.Deleted.GetNodes() {
		s.vacate(n.GetId(), func(*allocation) bool { return true })
		s.endOutage(n.GetId())
		s.fleet.RemoveNode(n.GetId())
	}
	for _, n := range c.Put.GetNodes() {
		s.putNode(n)
	}
	for _, ns := range c.Put.GetNamespaces() {
		s.putNamespace(ns)
	}
	if config := c.Put.GetScheduler(); config != nil {
		s.configure(config)
	}
	for _, r := range slices.Concat(c.Deleted.GetReservations(), c.Put.GetReservations()) {
		s.reservations = slices.DeleteFunc(s.reservations, func(o *berthv1.Reservation) bool { return o.GetName() == r.GetName() })
	}
	s.reservations = append(s.reservations, c.Put.GetReservations()...)
	s.capacity = s.fleet.Capacity()
	s.reserve() // it also discards the cached tests
}

func movable(a *allocation) bool { return len(a.entry.asks) > 0 && a.entry.asks[0].Nodes == nil }

// putNode adds or updates a node, and interrupts the allocations that cannot stay on it.
func (s *simulation) putNode(n *berthv1.Node) {
	if rebuilt, _ := s.fleet.UpsertNode(n); rebuilt { // a node with an invalid inventory accepts nothing
		s.fleet.Regrant(n.GetId(), func(yield func(*berthv1.Alloc) bool) {
			for _, h := range s.byNode[n.GetId()] {
				if !yield(h.Alloc) {
					return
				}
			}
		})
	}
	switch drain := n.GetDrain(); {
	case n.GetStatus() == berthv1.Node_down:
		s.markDown(n)
		return
	case drain.GetDeadline() != nil && drain.GetDoneTime() != nil && !drain.GetDoneTime().AsTime().Before(drain.GetDeadline().AsTime()):
		s.vacate(n.GetId(), movable)
	case drain != nil: // batch jobs may finish
		s.vacate(n.GetId(), func(a *allocation) bool { return a.Endless && movable(a) })
	}
	s.endOutage(n.GetId())
}

func (s *simulation) endOutage(nodeID string) {
	if o := s.outages[nodeID]; o != nil {
		delete(s.outages, nodeID)
		s.afterEvents(func() { s.releaseEarmarks(o, true) })
		for _, a := range o.unreported {
			s.exit(a)
		}
	}
}

// outage is a period in which a node is silent.
type outage struct {
	down     bool
	earmarks []earmark
	// unreported lists the allocations that have exited meanwhile. They run again unless the node returns in time.
	unreported []*allocation
}

// outageOf returns the outage of a node, and begins one if necessary.
func (s *simulation) outageOf(nodeID string) *outage {
	if s.outages[nodeID] == nil {
		s.outages[nodeID] = &outage{}
	}
	return s.outages[nodeID]
}

// markDown has the allocations of a node interrupted when they have waited for it long enough, since its status time if it has one.
func (s *simulation) markDown(n *berthv1.Node) {
	nodeID, since := n.GetId(), s.now
	o, waits := s.outageOf(nodeID), map[time.Duration]bool{}
	if o.down {
		return
	}
	if o.down = true; n.GetStatusTime() != nil {
		since = n.GetStatusTime().AsTime()
	}
	s.afterEvents(func() { s.earmarkRestarts(nodeID, o) }) // services come first
	for _, h := range s.byNode[nodeID] {
		waits[s.byID[h.Alloc.GetId()].entry.LostAfter] = true
	}
	for _, wait := range slices.Sorted(maps.Keys(waits)) {
		s.at(since.Add(wait), func() {
			if s.outages[nodeID] == o {
				s.vacate(nodeID, func(a *allocation) bool { return a.entry.LostAfter == wait })
				s.afterEvents(func() { s.releaseEarmarks(o, false) })
			}
		})
	}
}

// vacate interrupts the selected allocations of a node, and the rest of their gangs.
func (s *simulation) vacate(nodeID string, selected func(*allocation) bool) {
	var victims []*allocation
	broken := map[string]bool{}
	for _, h := range s.byNode[nodeID] {
		switch a := s.byID[h.Alloc.GetId()]; {
		case a.Ending || !selected(a):
		case a.Gang != "":
			broken[a.Gang] = true
		default:
			victims = append(victims, a)
		}
	}
	if len(broken) > 0 {
		for _, a := range s.byID {
			if broken[a.Gang] && !a.Ending {
				victims = append(victims, a)
			}
		}
	}
	slices.SortFunc(victims, func(a, b *allocation) int { return strings.Compare(a.Alloc.GetId(), b.Alloc.GetId()) })
	requeued := map[string]bool{}
	for _, a := range victims {
		s.evict(a, s.now, requeued)
	}
}

func (s *simulation) putNamespace(settings *berthv1.Namespace) {
	name := settings.GetName()
	ns := s.namespaceOf(name)
	ns.project.ID, ns.weight = settings.GetId(), settings.GetWeight()
	s.fleet.SetQuota(name, settings.EffectiveQuota(), func(yield func(*berthv1.Alloc) bool) {
		for _, a := range s.byID { // the order is irrelevant
			if a.entry.Namespace == name && !yield(a.Alloc) {
				return
			}
		}
	})
	s.fleet.SetBorrowing(name, settings.GetBorrow())
	s.cfg.Borrowing = s.cfg.Borrowing || settings.GetBorrow()
}

func (s *simulation) configure(c *berthv1.SchedulerConfig) {
	s.fleet.SetStrategy(c.GetStrategy())
	s.paused = c.GetPaused()
	weighsPast := s.past != nil && c.EffectiveHalfLife() > 0
	if s.setPolicy(c.GetFairShare(), weighsPast); weighsPast {
		s.past = s.past.Decayed(s.past.Time) // a copy, because the first one belongs to the caller
		s.past.HalfLife = c.EffectiveHalfLife()
	}
}
