package scheduler

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/scheduler/internal/victim"
)

// Limits of the work that PreemptGang spends on improving its greedy results.
const (
	// maxGangPlacements limits the total number of instances in all trial placements.
	maxGangPlacements = 1 << 16
	// maxGangTests limits the number of trial placements of the whole gang.
	maxGangTests = 1 << 13
	// maxExactUnits is the maximum number of candidates in a domain for a branch-and-bound search.
	maxExactUnits = 48
)

// PreemptGang finds victims for all instances of the asks, which belong to one job. It returns a
// Way for every instance and places the instances in the trial, or reports false if they cannot
// all be placed. Once the victims have exited, PlaceGang succeeds.
//
// PreemptGang compares victim sets for the whole gang in every topology domain, with the rules and
// costs of Preempt. It first finds a greedy solution for each domain. It then improves the
// cheapest solutions, using an exact search where feasible, until a fixed budget of trial
// placements is spent.
func (t *Trial) PreemptGang(asks []*Ask, priority uint32) ([]Way, bool) {
	if len(asks) == 0 {
		return nil, true
	}
	if t.f.isPatient(asks) && t.lacksOnlyCloseness(asks) { // a preference is no reason to preempt
		return nil, false
	}
	demand := demandOf(asks)
	for _, r := range t.stages(t.f.preemptPolicyOf(asks[0].Group, priority, &demand)) {
		if ways, ok := t.preemptAll(asks, r, searchEffort{tests: maxGangTests, exact: true}); ok {
			return ways, true
		}
	}
	return nil, false
}

// searchEffort limits the work of a gangSearch.
type searchEffort struct {
	tests int // trial placements of the gang
	// exact enables the exact search even if a greedy search has found a plan.
	exact bool
}

// gangSearch is the state of one PreemptGang.
type gangSearch struct {
	t      *Trial
	policy preemptPolicy
	// quotaBound is set if the namespace's quota may not cover the gang.
	quotaBound bool
	tests      int // remaining trial placements of the gang
	exact      bool
	best       *gangPlan
}

// gangPlan is a victim set that lets the asks fit in one topology domain.
type gangPlan struct {
	asks  []*Ask
	found bool
	units []victimUnit
	cost  victim.Cost
}

func (t *Trial) preemptAll(asks []*Ask, r preemptPolicy, effort searchEffort) ([]Way, bool) {
	instances := 0
	for _, ask := range asks {
		instances += ask.wanted()
	}
	s := gangSearch{t: t, policy: r, quotaBound: t.f.quotaMayBlock(asks), exact: effort.exact,
		tests: min(effort.tests, maxGangPlacements/max(instances, 1))}
	if instances == 1 && !s.quotaBound {
		s.tests = 0 // the search on each node is already exact
	}
	mark := len(t.steps)
	stopping := s.removeStopping(asks)
	var plans []*gangPlan
	for _, confined := range t.f.domainCombinations(asks) {
		plan := s.greedy(confined, nodeSearch{policy: r})
		if rule := t.f.requiredLocality(asks); !plan.found && rule != nil && rule.MaxDomains != 1 {
			plan = s.acrossDomains(confined, rule)
		}
		plans = append(plans, plan)
		if s.consider(plan); plan.found && len(plan.units) == 0 {
			break
		}
	}
	slices.SortStableFunc(plans, comparePlans)
	for _, plan := range plans {
		if s.tests > 0 && (s.best == nil || len(s.best.units) > 0) {
			s.improve(plan)
		}
	}
	if s.best != nil {
		if ways, ok := s.commit(stopping); ok {
			return ways, true
		}
	}
	t.undoTo(mark)
	return nil, false
}

// comparePlans orders plans by cost. Failed plans sort last.
func comparePlans(a, b *gangPlan) int {
	return cmp.Or(cmp.Compare(boolToUint(b.found), boolToUint(a.found)), a.cost.Compare(&b.cost))
}

func (s *gangSearch) consider(plan *gangPlan) {
	if plan.found && (s.best == nil || plan.cost.Compare(&s.best.cost) < 0) {
		s.best = plan
	}
}

func newGangPlan(asks []*Ask, units []victimUnit) *gangPlan {
	return &gangPlan{asks: asks, found: true, units: units, cost: costOfUnits(units)}
}

// holders returns the allocations whose exit could help to place the asks: the allocations on
// eligible nodes and, if the quota may be insufficient, all allocations of the asks' namespace.
func (s *gangSearch) holders(asks []*Ask, keep func(*Holder) bool) (found []Holder) {
	t, seen := s.t, map[int32]bool{}
	add := func(holders []Holder, elsewhere bool) {
		for i := range holders {
			h := &holders[i]
			if keep(h) && !t.unavailable(h) && !(elsewhere && seen[t.f.slots[h.Alloc.GetNodeId()]]) {
				found = append(found, *h)
			}
		}
	}
	for _, ask := range asks {
		for slot := range t.f.slotsFor(ask) {
			if !seen[slot] {
				seen[slot] = true
				add(t.holdersOn(t.f.nodes[slot].node.GetId()), false)
			}
		}
	}
	if s.quotaBound {
		t.indexHolders()
		add(t.namespaces[s.policy.namespace], true)
	}
	return found
}

// removeStopping removes the allocations that are already stopping from the trial, and returns
// them. They add nothing to the cost.
func (s *gangSearch) removeStopping(asks []*Ask) []Holder {
	stopping := s.holders(asks, func(h *Holder) bool { return h.Ending })
	slices.SortFunc(stopping, func(a, b Holder) int { return youngestFirst(&a, &b) })
	s.t.evict(stopping)
	return stopping
}

// greedy frees quota, and then finds the cheapest victims for one instance after another.
func (s *gangSearch) greedy(asks []*Ask, node nodeSearch) *gangPlan {
	t, mark := s.t, len(s.t.steps)
	defer t.undoTo(mark)
	victims := s.freeQuota(asks, &node.policy)
	for _, ask := range slices.SortedStableFunc(slices.Values(asks), compareAsks) {
		more, ok := t.makeRoom(ask, node)
		if !ok {
			return &gangPlan{asks: asks}
		}
		victims = append(victims, more...)
	}
	t.undoTo(mark)
	return s.verify(asks, victims)
}

// verify returns a plan with the victims. PlaceGang does not know the nodes that they were chosen for, so the plan
// fails if it finds no placement.
func (s *gangSearch) verify(asks []*Ask, victims []Holder) *gangPlan {
	t := s.t
	defer t.undoTo(len(t.steps))
	units := t.unitsOf(victims)
	if t.evict(victims); !t.f.fitsAll(asks) {
		return &gangPlan{asks: asks}
	}
	return newGangPlan(asks, units)
}

// makeRoom places the instances of the ask that fit, and preempts for the others. It reports whether all are placed.
func (t *Trial) makeRoom(ask *Ask, node nodeSearch) (victims []Holder, ok bool) {
	var ways []Way
	for _, p := range t.Place(ask) {
		ways = append(ways, Way{NodeID: p.NodeID})
	}
	rest := ask.remaining(ways)
	if allowed, _ := t.f.instancesInQuota(rest); allowed < rest.wanted() {
		return nil, false
	}
	if rest.wanted() == 0 {
		return nil, true
	}
	return t.victimsFor(rest, node)
}

// victimsFor preempts for one instance of the ask after another. It reports whether all are placed.
func (t *Trial) victimsFor(ask *Ask, node nodeSearch) (victims []Holder, ok bool) {
	var ways []Way
	for _, node.policy = range t.stages(node.policy) {
		search := t.newPreemptSearch(ask.remaining(ways), node)
		for way, found := search.next(); found; way, found = search.next() {
			if ways, victims = append(ways, way), append(victims, way.Victims...); len(ways) == ask.wanted() {
				return victims, true
			}
		}
	}
	return nil, false
}

// freeQuota evicts the cheapest allocations of the asks' own namespace until the quota covers the
// asks, or no useful candidate is left.
func (s *gangSearch) freeQuota(asks []*Ask, r *preemptPolicy) (victims []Holder) {
	if !s.quotaBound {
		return nil
	}
	t, demand := s.t, s.t.f.maxDemandOf(asks)
	t.indexHolders()
	own := slices.DeleteFunc(slices.Clone(t.namespaces[r.namespace]), func(h Holder) bool {
		return t.unavailable(&h) || !r.outranks(&h) || !t.mayPreempt(r, &h)
	})
	slices.SortFunc(own, func(a, b Holder) int {
		return cmp.Or(cmp.Compare(a.cost(), b.cost()), cmp.Compare(a.GangSize, b.GangSize), youngestFirst(&a, &b))
	})
	budget := t.newBudget(r, nil)
	for _, u := range t.unitsOf(own) {
		lacking, use := t.f.quotas.shortfall(r.namespace, &demand), u.use()
		if lacking.empty() {
			break
		}
		if lacking.overlaps(&use) && budget.charge(u) {
			t.evict(u)
			victims = append(victims, u...)
		}
	}
	return victims
}

// improve looks for cheaper victims in the domain of a greedy plan.
func (s *gangSearch) improve(plan *gangPlan) {
	r := s.policy
	if s.best != nil {
		r.maxVictimPriority = s.best.cost.Highest
	}
	if plan.found && plan.cost.Highest <= r.maxVictimPriority {
		s.minimize(plan)
		// The first pass prefers what is cheap for one instance, and overlooks victims that free
		// capacity for several.
		if other := s.greedy(plan.asks, nodeSearch{policy: r, amortize: true}); other.found {
			s.minimize(other)
		}
	}
	// The exact search would replace borrowers by any victims of a lower priority.
	if s.best != nil && (!s.exact || s.reclaims(s.best)) {
		return
	}
	holders := s.holders(plan.asks, func(h *Holder) bool { return s.t.mayPreempt(&r, h) })
	slices.SortFunc(holders, func(a, b Holder) int { return youngestFirst(&a, &b) })
	units := s.t.unitsOf(holders)
	if len(units) == 0 || len(units) > maxExactUnits {
		return
	}
	var bound *victim.Cost
	if s.best != nil {
		bound = &s.best.cost
	}
	if set, found := s.victimSearch(plan.asks, units).Cheapest(bound); found {
		s.consider(newGangPlan(plan.asks, pick(units, set)))
	}
}

func (s *gangSearch) minimize(plan *gangPlan) {
	s.consider(newGangPlan(plan.asks, pick(plan.units, s.victimSearch(plan.asks, plan.units).Minimize())))
}

func pick(units []victimUnit, set []int) []victimUnit {
	picked := make([]victimUnit, len(set))
	for k, i := range set {
		picked[k] = units[i]
	}
	return picked
}

// victimSearch builds the input of package victim for a choice among units.
func (s *gangSearch) victimSearch(asks []*Ask, units []victimUnit) *victim.Gang {
	f, budget := s.t.f, s.t.newBudget(&s.policy, s.t.scarceFor(asks))
	g := &victim.Gang{
		Remove: func(i int) {
			for _, h := range units[i] {
				f.ChangeAlloc(h.Alloc, nil)
			}
		},
		Restore: func(i int) {
			for _, h := range units[i] {
				f.ChangeAlloc(nil, h.Alloc)
			}
		},
		Fits:    func() bool { return f.fitsAll(asks) },
		Allowed: func(set []int) bool { return budget.covers(pick(units, set)) },
		Tests:   &s.tests,
	}
	for _, u := range units {
		// The limits must be read before Remove changes the usage of namespaces and nodes.
		if budget.load(u); !s.policy.outranks(&u[0]) {
			budget.scarce(u)
		}
		g.Candidates = append(g.Candidates, u.candidate())
	}
	return g
}

// commit evicts the best plan's victims, places the gang and assigns each victim to a Way.
func (s *gangSearch) commit(stopping []Holder) ([]Way, bool) {
	t, asks, victims := s.t, s.best.asks, slices.Concat(s.best.units...)
	s.policy.markReclaimed(victims)
	t.evict(victims)
	placed, ok := t.f.placeTogether(asks)
	if len(placed) == 0 {
		return nil, ok
	}
	ways := make([]Way, len(placed))
	first := map[string]int{} // index of the first Way on each node
	for i, p := range slices.Backward(placed) {
		ways[i], first[p.NodeID] = Way{Ask: p.Ask, NodeID: p.NodeID, NodeName: p.NodeName, placement: p}, i
		t.steps = append(t.steps, step{group: asks[p.Ask].Group, placement: p})
	}
	for _, h := range victims {
		way := &ways[first[h.Alloc.GetNodeId()]]
		way.Victims = append(way.Victims, h)
	}
	for _, h := range stopping {
		if i, used := first[h.Alloc.GetNodeId()]; used || s.quotaBound && h.Alloc.GetNamespace() == s.policy.namespace {
			ways[i].Ending = append(ways[i].Ending, h)
		}
	}
	return ways, true
}
