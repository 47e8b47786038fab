package victim

import "slices"

// Gang is the search for the victims of a whole gang, across nodes. It assumes that a gang that
// fits still fits if more resources are freed. Its methods restore every candidate that they
// remove.
type Gang struct {
	// Candidates has one entry for each victim gang, not one for each member.
	Candidates []Candidate
	// Remove frees the resources of a candidate, and Restore reverses that.
	Remove, Restore func(i int)
	// Fits reports whether the gang fits without the removed candidates.
	Fits func() bool
	// Allowed reports whether the candidates may be preempted together. If it rejects a set, it
	// must also reject every superset.
	Allowed func(set []int) bool
	// Tests is the remaining number of calls of Fits. Searches may share the counter.
	Tests *int
}

// Minimize returns a minimal set of victims. It starts from all candidates and drops each one that
// is not needed, the most expensive first. The gang must fit if all candidates are preempted.
// Minimize stops dropping candidates when Tests reaches 0.
func (g *Gang) Minimize() (set []int) {
	order := g.removeAll()
	for _, i := range order {
		if g.Restore(i); !g.test() {
			g.Remove(i)
			set = append(set, i)
		}
	}
	for _, i := range set {
		g.Restore(i)
	}
	return set
}

// Cheapest returns the cheapest allowed set that costs less than bound, which may be nil. The
// result is optimal unless Tests reaches 0.
func (g *Gang) Cheapest(bound *Cost) (set []int, found bool) {
	s := branchAndBound{Gang: g, order: g.removeAll(), bound: bound}
	if g.test() {
		s.decide(0)
	}
	for _, i := range s.order {
		g.Restore(i)
	}
	return s.best, s.found
}

// removeAll removes all candidates and returns them, the most expensive first.
func (g *Gang) removeAll() []int {
	costs := make([]Cost, len(g.Candidates))
	for i := range costs {
		costs[i] = CostOf(g.Candidates, []int{i})
		g.Remove(i)
	}
	order := indexes(len(costs))
	slices.SortStableFunc(order, func(a, b int) int { return costs[b].Compare(&costs[a]) })
	return order
}

func (g *Gang) test() bool {
	if *g.Tests <= 0 {
		return false
	}
	*g.Tests--
	return g.Fits()
}

type branchAndBound struct {
	*Gang
	order  []int
	chosen []int
	best   []int
	bound  *Cost
	found  bool
}

// decide spares or preempts each candidate from order[k] on. On entry, the chosen and the
// undecided candidates are removed, and the gang fits.
func (s *branchAndBound) decide(k int) {
	if k == len(s.order) {
		cost := CostOf(s.Candidates, s.chosen)
		s.best, s.bound, s.found = slices.Clone(s.chosen), &cost, true
		return
	}
	if *s.Tests <= 0 {
		return
	}
	i := s.order[k]
	if s.Restore(i); s.test() {
		s.decide(k + 1)
	}
	s.Remove(i)
	s.chosen = append(s.chosen, i)
	if cost := CostOf(s.Candidates, s.chosen); (s.bound == nil || cost.Compare(s.bound) < 0) && s.Allowed(s.chosen) {
		s.decide(k + 1)
	}
	s.chosen = s.chosen[:len(s.chosen)-1]
}
