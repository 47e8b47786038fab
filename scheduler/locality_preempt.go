package scheduler

import (
	"cmp"
	"slices"
	"sort"
)

// acrossDomains plans for a gang whose locality spans several domains, which a search for one instance after another
// would not meet.
func (s *gangSearch) acrossDomains(asks []*Ask, rule *locality) *gangPlan {
	plan, overBudget := s.byThreshold(asks)
	if !plan.found && overBudget {
		return s.bySegments(asks, rule)
	}
	return plan
}

// byThreshold finds the shortest list of the cheapest victims with which the gang fits, and keeps those on the gang's
// nodes. overBudget is set if a budget kept candidates off the list.
func (s *gangSearch) byThreshold(asks []*Ask) (plan *gangPlan, overBudget bool) {
	t, mark := s.t, len(s.t.steps)
	defer t.undoTo(mark)
	own := s.freeQuota(asks, &s.policy)
	t.undoTo(mark) // a unit lacks the members that are evicted
	forQuota := t.unitsOf(own)
	t.evict(own)
	holders := s.holders(asks, func(h *Holder) bool { return t.mayPreempt(&s.policy, h) })
	slices.SortFunc(holders, func(a, b Holder) int { return cmp.Or(cmp.Compare(a.cost(), b.cost()), youngestFirst(&a, &b)) })
	budget := t.newBudget(&s.policy, t.scarceFor(asks))
	units := slices.DeleteFunc(t.unitsOf(holders), func(u victimUnit) bool {
		refused := !budget.charge(u)
		overBudget = overBudget || refused
		return refused
	})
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
		return &gangPlan{asks: asks}, overBudget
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
	return newGangPlan(asks, append(forQuota, slices.DeleteFunc(units[:n], elsewhere)...)), overBudget
}
