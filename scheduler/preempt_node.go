package scheduler

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/berthd/berth/scheduler/internal/victim"
	"github.com/berthd/berth/scheduler/topology"
)

// maxPriority is the highest priority of a job.
const maxPriority = 100

// nodeSearch finds the cheapest victims for one instance on one node. It reuses its buffers.
type nodeSearch struct {
	trial  *Trial
	group  *Group
	policy preemptPolicy
	// replaces includes the job's own allocations in the candidates. It is set for an update that
	// stops the old instances first.
	replaces bool
	// nodeOnly restricts the search to the node's own allocations. The search then ignores limits
	// that depend on other nodes, so it may include too many candidates.
	nodeOnly bool
	// amortize computes the cost per instance. The cost is divided by the number of instances, up
	// to wanted, that fit once the victims have exited. A gang member then counts as one
	// allocation, not as its whole gang.
	amortize bool
	wanted   int

	usage      *topology.Usage
	stopping   []Holder
	candidates []Holder
	grants     []topology.Grant // the grant of each candidate
}

// nodeVictims is the cheapest victim set on one node.
type nodeVictims struct {
	slot     int32
	cost     victim.Cost
	victims  []Holder
	stopping []Holder
}

// collectCandidates lists a node's stopping allocations and preemption candidates. It reports
// false if nothing can be placed on the node.
func (s *nodeSearch) collectCandidates(slot int32) bool {
	s.usage = s.trial.f.nodes[slot].usage
	s.stopping, s.candidates = s.stopping[:0], s.candidates[:0]
	if s.usage == nil || s.usage.Stray() {
		return false
	}
	limited := false
	holders := s.trial.holdersOn(s.trial.f.nodes[slot].node.GetId())
	for i := range holders {
		switch h := &holders[i]; {
		case s.trial.unavailable(h):
		case h.Ending:
			s.stopping = append(s.stopping, *h)
		case s.replaces && s.policy.sameJob(h):
			s.candidates = append(s.candidates, *h)
		case s.trial.mayPreempt(&s.policy, h):
			s.candidates = append(s.candidates, *h)
			limited = limited || h.Bounded || h.Gang != "" || !s.policy.outranks(h)
		}
	}
	if limited {
		s.applyBudgets(s.trial.f.nodes[slot].node.GetId())
	}
	return true
}

// applyBudgets drops the candidates whose preemption would exceed a disruption budget, or reclaim
// more than their namespace has borrowed. It prefers to keep the candidates with the lowest
// priority, and then the youngest.
func (s *nodeSearch) applyBudgets(nodeID string) {
	slices.SortFunc(s.candidates, func(a, b Holder) int { return cmp.Or(cmp.Compare(a.cost(), b.cost()), youngestFirst(&a, &b)) })
	var scarce *Use
	budget, gangs := s.trial.newBudget(&s.policy, func(victimUnit) Use {
		if scarce == nil {
			scarce = new(s.trial.scarceOn(nodeID, s.group, 1))
		}
		return *scarce
	}), map[string]bool{}
	s.candidates = slices.DeleteFunc(s.candidates, func(h Holder) bool {
		switch {
		case s.policy.sameJob(&h), s.nodeOnly && !s.policy.outranks(&h):
			return false
		case s.nodeOnly || h.Gang == "":
			return !budget.charge(victimUnit{h})
		}
		if _, decided := gangs[h.Gang]; !decided {
			gangs[h.Gang] = s.trial.chargeGang(&h, budget)
		}
		return !gangs[h.Gang]
	})
}

// chargeGang charges the gang of h to the budget, and reports whether the gang may be preempted. A
// search calls chargeGang once for each of the gang's nodes, so the members are visited only if a
// limit applies to the gang.
func (t *Trial) chargeGang(h *Holder, budget *preemptBudget) bool {
	t.indexHolders()
	return !t.protected[h.Gang] && budget.policy.outranks(h) || budget.charge(t.unitOf(h))
}

func youngestFirst(a, b *Holder) int {
	return cmp.Or(cmp.Compare(b.Alloc.GetCreateRevision(), a.Alloc.GetCreateRevision()), cmp.Compare(a.Alloc.GetId(), b.Alloc.GetId()))
}

// lowerBound returns the lowest priority p such that preempting all candidates up to p frees
// enough CPU and memory. It returns 0 if the stopping allocations free enough. It reports false if
// preempting all candidates is not enough.
func (s *nodeSearch) lowerBound(slot int32) (uint32, bool) {
	if !s.collectCandidates(slot) {
		return 0, false
	}
	milli, memory := freeCPUAndMemory(s.usage)
	for i := range s.stopping {
		milli, memory = milli+s.stopping[i].milli, memory+s.stopping[i].memory
	}
	if milli >= s.group.req.LeastMilli && memory >= s.group.req.Total.Memory && len(s.stopping) > 0 {
		return 0, true
	}
	var milliAt, memoryAt [maxPriority + 1]uint64
	var present [2]uint64 // a bit for each priority
	for i := range s.candidates {
		p := min(s.candidates[i].cost(), maxPriority)
		milliAt[p] += s.candidates[i].milli
		memoryAt[p] += s.candidates[i].memory
		present[p>>6] |= 1 << (p & 63)
	}
	for w, word := range present {
		for ; word != 0; word &= word - 1 {
			p := w<<6 + bits.TrailingZeros64(word)
			milli, memory = milli+milliAt[p], memory+memoryAt[p]
			if milli >= s.group.req.LeastMilli && memory >= s.group.req.Total.Memory {
				return uint32(p), true
			}
		}
	}
	return 0, false
}

func freeCPUAndMemory(u *topology.Usage) (milli, memory uint64) {
	sum := u.Sum()
	return sum.Milli, sum.Memory
}

// cheapest returns the cheapest victim set on a node. The set is empty if the instance fits once
// the stopping allocations have exited.
func (s *nodeSearch) cheapest(slot int32) (nodeVictims, bool) {
	if !s.collectCandidates(slot) {
		return nodeVictims{}, false
	}
	for i := range s.stopping {
		if g, err := GrantOf(s.stopping[i].Alloc.GetAssignment()); err == nil {
			s.usage.Remove(&g)
			defer s.usage.Force(&g)
		}
	}
	o := nodeVictims{slot: slot, stopping: slices.Clone(s.stopping)}
	if s.fits() {
		return o, true
	}
	if len(s.candidates) == 0 || !s.trimToPriority() {
		return nodeVictims{}, false
	}
	search := s.victimSearch()
	set := search.Cheapest()
	o.cost = victim.CostOf(search.Candidates, set)
	for _, i := range set {
		o.victims = append(o.victims, s.candidates[i])
	}
	if s.amortize {
		instances := 1
		if s.group.distinctHosts == noScope && !s.group.onePerValue {
			s.withReleased(set, func() { instances = s.trial.f.scratch.fit.Count(s.usage, s.group.req, s.wanted) })
		}
		o.cost.Highest, o.cost.Sum = 0, o.cost.Sum<<10/uint64(max(instances, 1))
	}
	return o, true
}

func (s *nodeSearch) fits() bool { return s.trial.f.fitsOn(s.usage, s.group) }

// withReleased calls fn while the given candidates' grants are released.
func (s *nodeSearch) withReleased(set []int, fn func()) {
	for _, i := range set {
		s.usage.Remove(&s.grants[i])
	}
	fn()
	for _, i := range set {
		s.usage.Force(&s.grants[i])
	}
}

// trimToPriority sorts the candidates and keeps those up to the lowest priority at which the
// instance fits. It reports false if preempting all candidates is not enough.
func (s *nodeSearch) trimToPriority() bool {
	slices.SortFunc(s.candidates, func(a, b Holder) int {
		return cmp.Or(cmp.Compare(a.cost(), b.cost()), cmp.Compare(s.allocsLost(&a), s.allocsLost(&b)), youngestFirst(&a, &b))
	})
	s.grants = resize(s.grants, len(s.candidates))
	n, enough := 0, false
	for n < len(s.candidates) && !enough {
		for p := s.candidates[n].cost(); n < len(s.candidates) && s.candidates[n].cost() == p; n++ {
			if GrantInto(&s.grants[n], s.candidates[n].Alloc.GetAssignment()) != nil {
				s.grants[n].Reset()
			}
			s.usage.Remove(&s.grants[n])
		}
		enough = s.fits()
	}
	for i := range n {
		s.usage.Force(&s.grants[i])
	}
	s.candidates = s.candidates[:n]
	return enough
}

// allocsLost returns how many allocations stop if h is preempted.
func (s *nodeSearch) allocsLost(h *Holder) int {
	if h.Gang == "" || s.amortize {
		return 1
	}
	return max(h.GangSize, 1)
}

// victimSearch builds the input of package victim from the trimmed candidates.
func (s *nodeSearch) victimSearch() *victim.Node {
	m, requested := s.usage.Machine(), map[string]bool{}
	var wanted, free uint64 // milli-devices of the requested kinds
	for i := range s.group.req.Total.Devices {
		d := &s.group.req.Total.Devices[i]
		requested[d.Kind] = true
		wanted += uint64(d.Count) * uint64(d.Share)
	}
	for i := range m.Devices {
		if requested[m.Devices[i].Kind] {
			free += uint64(s.usage.FreeDevice(i))
		}
	}
	milli, memory := freeCPUAndMemory(s.usage)
	n := &victim.Node{Lacking: victim.Amounts{
		Milli: saturatingSub(s.group.req.LeastMilli, milli), Memory: saturatingSub(s.group.req.Total.Memory, memory), Devices: saturatingSub(wanted, free)}}
	n.FitsWithout = func(set []int) (fits bool) {
		s.withReleased(set, func() { fits = s.fits() })
		return fits
	}
	for i := range s.candidates {
		h := &s.candidates[i]
		c := victim.Candidate{Priority: h.cost(), Losses: s.allocsLost(h), Weight: h.weight(), Created: h.Alloc.GetCreateRevision(),
			Frees: victim.Amounts{Milli: h.milli, Memory: h.memory}}
		if !s.amortize {
			c.Gang = h.Gang
		}
		for _, d := range s.grants[i].Devices {
			if k := m.DeviceIndex(d.ID); k >= 0 && requested[m.Devices[k].Kind] {
				c.Frees.Devices += uint64(d.ShareMilli)
			}
		}
		n.Candidates = append(n.Candidates, c)
	}
	return n
}
