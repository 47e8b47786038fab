package simulator

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/scheduler"
)

// earmark is the capacity that is set aside for the successor of an instance whose node is down, as servers do.
type earmark struct {
	previous *allocation
	placed   scheduler.Placement
}

// afterEvents calls run now, after the events of this time that are already known.
func (s *simulation) afterEvents(run func()) { s.add(event{at: s.now, run: run}) }

// earmarkRestarts sets free capacity aside for the instances of a node, also if it is held for the head job.
func (s *simulation) earmarkRestarts(nodeID string, o *outage) {
	if s.outages[nodeID] != o {
		return
	}
	var allocs []*allocation
	for _, h := range s.byNode[nodeID] {
		if a := s.byID[h.Alloc.GetId()]; !a.Ending && !a.entry.Replaced && a.entry.LostAfter <= MaxWait && a.Gang == "" && movable(a) {
			allocs = append(allocs, a)
		}
	}
	kind := map[bool]int{true: 0, false: 1} // services precede batch jobs
	slices.SortStableFunc(allocs, func(a, b *allocation) int {
		return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(kind[a.Endless], kind[b.Endless]),
			cmp.Compare(b.use.MemoryMiB, a.use.MemoryMiB), cmp.Compare(b.use.CPUMilli, a.use.CPUMilli),
			cmp.Compare(a.Alloc.GetNamespace(), b.Alloc.GetNamespace()), cmp.Compare(a.Alloc.GetJob(), b.Alloc.GetJob()))
	})
	for _, a := range allocs {
		for _, p := range s.place(a.entry, 1, true) {
			o.earmarks = append(o.earmarks, earmark{a, p})
			s.head.noteOvertaking(a.entry, p.NodeID)
		}
	}
	s.changed()
}

// releaseEarmarks releases those of lost allocations, whose successors start, or else all.
func (s *simulation) releaseEarmarks(o *outage, all bool) {
	o.earmarks = slices.DeleteFunc(o.earmarks, func(m earmark) bool {
		if !all && !m.previous.evicted {
			return false
		}
		s.fleet.Undo(m.previous.entry.asks[0].Group, m.placed)
		if s.freed(); m.previous.evicted {
			s.admitArrivals()
			s.restart(m.previous.entry, 1)
		}
		return true
	})
}

// restart starts up to n waiting instances that fit, ahead of the queue and its hold.
func (s *simulation) restart(e *entry, n int) {
	if n = min(n, e.waiting); n == 0 || s.paused || e.claim != nil || s.isHead(e) || !s.admits(e) {
		return
	}
	s.revision++
	s.withHold(true, func() { s.start(e, n) })
	if s.head != nil {
		s.head.stale = true
	}
}
