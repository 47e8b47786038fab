package scheduler

import (
	"cmp"
	"slices"
	"sort"
)

// byThreshold plans for a gang whose locality spans several domains, which a search for one instance after another
// would not meet. It finds the shortest list of the cheapest victims with which the gang fits, and keeps those on the
// gang's nodes.
func (s *gangSearch) byThreshold(asks []*Ask) *gangPlan {
	t, mark := s.t, len(s.t.steps)
	defer t.undoTo(mark)
	own := s.freeQuota(asks, &s.policy)
	t.undoTo(mark) // a unit lacks the members that are evicted
	forQuota := t.unitsOf(own)
	t.evict(own)
	holders := s.holders(asks, func(h *Holder) bool { return t.mayPreempt(&s.policy, h) })
	slices.SortFunc(holders, func(a, b Holder) int { return cmp.Or(cmp.Compare(a.cost(), b.cost()), youngestFirst(&a, &b)) })
	budget := t.newBudget(&s.policy, t.scarceFor(asks))
	units := slices.DeleteFunc(t.unitsOf(holders), func(u victimUnit) bool { return !budget.charge(u) })
	marks := []int{len(t.steps)} // the trial's length after each eviction
	evictFirst := func(n int) {
		for len(marks) <= n {
			t.evict(units[len(marks)-1])
			marks = append(marks, len(t.steps))
		}
		t.undoTo(marks[n])
		marks = marks[:n+1]
	}
	n := sort.Search(len(units)+1, func(n int) bool {
		evictFirst(n)
		return t.f.fitsAll(asks)
	})
	if n > len(units) {
		return &gangPlan{asks: asks}
	}
	evictFirst(n)
	placed, _ := t.f.placeTogether(asks)
	t.f.undoAll(asks, placed)
	nodes := map[string]bool{}
	for _, p := range placed {
		nodes[p.NodeID] = true
	}
	elsewhere := func(u victimUnit) bool {
		return !slices.ContainsFunc(u, func(h Holder) bool { return nodes[h.Alloc.GetNodeId()] })
	}
	return newGangPlan(asks, append(forQuota, slices.DeleteFunc(units[:n], elsewhere)...))
}
