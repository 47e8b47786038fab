package scheduler

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/berthd/berth/scheduler/internal/victim"
	"github.com/berthd/berth/topology"
)

// maxPriority is the highest priority of a job.
const maxPriority = 100

// nodeSearch finds the cheapest victims for one instance on one node. It reuses its buffers.
type nodeSearch struct {
	t      *Trial
	g      *Group
	rights rights
	// replaces makes allocations of the same job candidates.
	replaces bool
	// local limits the search to what the node's own holders tell, so that it may overestimate
	// the candidates but never visits other nodes.
	local bool
	// amortize counts a gang member as one loss and divides costs by the number of instances,
	// up to wanted, that the victims make room for.
	amortize bool
	wanted   int

	u          *topology.Usage
	ending     []Holder
	candidates []Holder
	grants     []topology.Grant // of the candidates
}

// offer is the cheapest victim set on one node.
type offer struct {
	slot    int32
	cost    victim.Cost
	victims []Holder
	ending  []Holder
}

// gather collects a node's stopping allocations and its candidates. It reports false if
// nothing can be placed on the node.
func (s *nodeSearch) gather(slot int32) bool {
	s.u = s.t.f.nodes[slot].usage
	s.ending, s.candidates = s.ending[:0], s.candidates[:0]
	if s.u == nil || s.u.Stray() {
		return false
	}
	limited := false
	holders := s.t.on(s.t.f.nodes[slot].node.GetId())
	for i := range holders {
		switch h := &holders[i]; {
		case s.t.unavailable(h):
		case h.Ending:
			s.ending = append(s.ending, *h)
		case s.replaces && s.rights.sameJob(h):
			s.candidates = append(s.candidates, *h)
		case s.t.mayPreempt(&s.rights, h):
			s.candidates = append(s.candidates, *h)
			limited = limited || h.Bounded || h.Gang != "" || !s.rights.outranks(h)
		}
	}
	if limited {
		s.ration()
	}
	return true
}

// ration drops the candidates that exceed a disruption budget or what their namespace has
// borrowed. It keeps those of the lowest priority, and among them the youngest.
func (s *nodeSearch) ration() {
	slices.SortFunc(s.candidates, func(a, b Holder) int { return cmp.Or(cmp.Compare(a.Priority, b.Priority), youngestFirst(&a, &b)) })
	allowance, gangs := s.t.allowance(&s.rights), map[string]bool{}
	s.candidates = slices.DeleteFunc(s.candidates, func(h Holder) bool {
		switch {
		case s.rights.sameJob(&h), s.local && !s.rights.outranks(&h):
			return false
		case s.local || h.Gang == "":
			return !allowance.take(victimUnit{h})
		}
		if _, decided := gangs[h.Gang]; !decided {
			gangs[h.Gang] = s.t.gangMayStop(&h, allowance)
		}
		return !gangs[h.Gang]
	})
}

// gangMayStop charges the gang of h to the allowance. It skips the members of a gang that no
// limit applies to, because a search asks once for each of the gang's nodes.
func (t *Trial) gangMayStop(h *Holder, a *allowance) bool {
	t.indexHolders()
	return !t.protected[h.Gang] && a.rights.outranks(h) || a.take(t.unitOf(h))
}

func youngestFirst(a, b *Holder) int {
	return cmp.Or(cmp.Compare(b.Alloc.GetCreateRevision(), a.Alloc.GetCreateRevision()), cmp.Compare(a.Alloc.GetId(), b.Alloc.GetId()))
}

// lowerBound returns the lowest priority up to which all candidates together free enough CPU
// and memory. It returns 0 if stopping allocations do, and false if nothing does.
func (s *nodeSearch) lowerBound(slot int32) (uint32, bool) {
	if !s.gather(slot) {
		return 0, false
	}
	milli, memory := freeCPUAndMemory(s.u)
	for i := range s.ending {
		milli, memory = milli+s.ending[i].milli, memory+s.ending[i].memory
	}
	if milli >= s.g.req.LeastMilli && memory >= s.g.req.Total.Memory && len(s.ending) > 0 {
		return 0, true
	}
	var milliAt, memoryAt [maxPriority + 1]uint64
	var present [2]uint64 // a bit for each priority
	for i := range s.candidates {
		p := min(s.candidates[i].Priority, maxPriority)
		milliAt[p] += s.candidates[i].milli
		memoryAt[p] += s.candidates[i].memory
		present[p>>6] |= 1 << (p & 63)
	}
	for w, word := range present {
		for ; word != 0; word &= word - 1 {
			p := w<<6 + bits.TrailingZeros64(word)
			milli, memory = milli+milliAt[p], memory+memoryAt[p]
			if milli >= s.g.req.LeastMilli && memory >= s.g.req.Total.Memory {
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

// cheapest returns the cheapest offer of a node, which has no victims if the instance fits
// once the stopping allocations have exited.
func (s *nodeSearch) cheapest(slot int32) (offer, bool) {
	if !s.gather(slot) {
		return offer{}, false
	}
	for i := range s.ending {
		if g, err := GrantOf(s.ending[i].Alloc.GetAssignment()); err == nil {
			s.u.Remove(&g)
			defer s.u.Force(&g)
		}
	}
	o := offer{slot: slot, ending: slices.Clone(s.ending)}
	if s.fits() {
		return o, true
	}
	if len(s.candidates) == 0 || !s.trimToPriority() {
		return offer{}, false
	}
	search := s.problem()
	set := search.Cheapest()
	o.cost = victim.CostOf(search.Candidates, set)
	for _, i := range set {
		o.victims = append(o.victims, s.candidates[i])
	}
	if s.amortize {
		instances := 1
		if s.g.distinctHosts == noScope && !s.g.onePerValue {
			s.without(set, func() { instances = s.t.f.scratch.fit.Count(s.u, s.g.req, s.wanted) })
		}
		o.cost.Highest, o.cost.Sum = 0, o.cost.Sum<<10/uint64(max(instances, 1))
	}
	return o, true
}

func (s *nodeSearch) fits() bool { return s.t.f.fitsOn(s.u, s.g) }

// without calls fn while the given candidates' grants are released.
func (s *nodeSearch) without(set []int, fn func()) {
	for _, i := range set {
		s.u.Remove(&s.grants[i])
	}
	fn()
	for _, i := range set {
		s.u.Force(&s.grants[i])
	}
}

// trimToPriority sorts the candidates and keeps those up to the lowest priority at which the
// instance fits. It reports false if the instance does not fit even without all of them.
func (s *nodeSearch) trimToPriority() bool {
	slices.SortFunc(s.candidates, func(a, b Holder) int {
		return cmp.Or(cmp.Compare(a.Priority, b.Priority), cmp.Compare(s.losses(&a), s.losses(&b)), youngestFirst(&a, &b))
	})
	s.grants = resize(s.grants, len(s.candidates))
	n, enough := 0, false
	for n < len(s.candidates) && !enough {
		for p := s.candidates[n].Priority; n < len(s.candidates) && s.candidates[n].Priority == p; n++ {
			if GrantInto(&s.grants[n], s.candidates[n].Alloc.GetAssignment()) != nil {
				s.grants[n].Reset()
			}
			s.u.Remove(&s.grants[n])
		}
		enough = s.fits()
	}
	for i := range n {
		s.u.Force(&s.grants[i])
	}
	s.candidates = s.candidates[:n]
	return enough
}

// losses returns how many allocations stop if h is preempted.
func (s *nodeSearch) losses(h *Holder) int {
	if h.Gang == "" || s.amortize {
		return 1
	}
	return max(h.GangSize, 1)
}

// problem describes the trimmed candidates to package victim.
func (s *nodeSearch) problem() *victim.Node {
	m, requested := s.u.Machine(), map[string]bool{}
	var wanted, free uint64 // milli-devices of the requested kinds
	for i := range s.g.req.Total.Devices {
		d := &s.g.req.Total.Devices[i]
		requested[d.Kind] = true
		wanted += uint64(d.Count) * uint64(d.Share)
	}
	for i := range m.Devices {
		if requested[m.Devices[i].Kind] {
			free += uint64(s.u.FreeDevice(i))
		}
	}
	milli, memory := freeCPUAndMemory(s.u)
	n := &victim.Node{Lacking: victim.Amounts{
		Milli: saturatingSub(s.g.req.LeastMilli, milli), Memory: saturatingSub(s.g.req.Total.Memory, memory), Devices: saturatingSub(wanted, free)}}
	n.FitsWithout = func(set []int) (fits bool) {
		s.without(set, func() { fits = s.fits() })
		return fits
	}
	for i := range s.candidates {
		h := &s.candidates[i]
		c := victim.Candidate{Priority: h.Priority, Losses: s.losses(h), Weight: h.weight(), Created: h.Alloc.GetCreateRevision(),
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
