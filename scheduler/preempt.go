package scheduler

import (
	"cmp"
	"container/heap"
	"slices"
)

// Way is the preemption plan for one instance: its node, and the allocations that must exit before
// it can start.
type Way struct {
	// Ask is the index of the instance's ask in PreemptGang.
	Ask              int
	NodeID, NodeName string
	// Victims must be preempted. They include whole gangs and allocations that free quota, so
	// some may be on other nodes.
	Victims []Holder
	// Ending are the allocations that are already stopping. The instance waits for them too.
	Ending []Holder

	placement Placement
}

// maxQuotaPreemptions limits the number of instances for which one call of Preempt frees quota.
// Each such instance requires a search of the fleet.
const maxQuotaPreemptions = 64

// Preempt finds victims for as many instances of the ask as possible, the cheapest first, and
// places the instances in the trial.
//
// Victims have a lower priority than the priority argument. If the namespace's quota is exhausted,
// the namespace's own allocations are preempted to free quota. An instance within its namespace's
// quota first reclaims capacity that other namespaces have borrowed. An instance that must
// borrow quota preempts only in its own namespace. A priority of 0 preempts nothing.
//
// The cheapest victim set has, in this order:
//
//   - the lowest maximum priority, where a standby instance counts as 0;
//   - the lowest sum of priorities, counting all members of a gang;
//   - the fewest allocations;
//   - the least capacity;
//   - the youngest allocations, judged by the oldest one in the set;
//   - the node with the lowest stable hash, then the lowest ID.
//
// The set is minimal. Stopping allocations cost nothing, so a second evaluation of the same ask
// finds no further victims. Penalised nodes come last. Affinities and spreads have no effect.
func (t *Trial) Preempt(ask *Ask, priority uint32) []Way {
	g, each := ask.Group, ask.Group.LeastUse()
	allowed, _ := t.f.instancesInQuota(ask.asPartial())
	var ways []Way
	for _, stage := range t.stages(t.f.preemptPolicyOf(g, priority, &each)) {
		policy := func() preemptPolicy { // each placement may use up the namespace's own quota
			r := t.f.preemptPolicyOf(g, priority, &each)
			r.reclaimOnly = stage.reclaimOnly
			return r
		}
		if len(ways) == allowed {
			break
		}
		s := t.newPreemptSearch(ask.remaining(ways), nodeSearch{policy: policy()})
		for len(ways) < allowed {
			way, ok := s.next()
			if !ok {
				break
			}
			ways, s.node.policy = append(ways, way), policy()
		}
	}
	for range maxQuotaPreemptions {
		rest := ask.remaining(ways)
		if rest.wanted() == 0 || !t.f.quotaMayBlock([]*Ask{rest.first()}) {
			break
		}
		more, ok := t.PreemptGang([]*Ask{rest.first()}, priority)
		if !ok {
			break
		}
		ways = append(ways, more...)
	}
	return ways
}

// Could reports whether an instance of the group may fit on a node, either now or after preemption
// with the given priority. If replaces is set, the resources of the job's own allocations count as
// free. Could examines only that node, so it may report true even though Preempt would find no
// victims.
func (t *Trial) Could(g *Group, nodeID string, priority uint32, replaces bool) bool {
	slot, ok := t.f.slots[nodeID]
	if !ok || !t.f.static(&g.checks).ok.Has(slot) {
		return false
	}
	each := g.LeastUse()
	s := nodeSearch{trial: t, group: g, policy: t.f.preemptPolicyOf(g, priority, &each), replaces: replaces, nodeOnly: true}
	if !replaces {
		// The answer also applies to other jobs of the same shape. They may preempt the allocations
		// of the group's job once its priority has been lowered.
		s.policy.job = ""
	}
	fits := s.collectCandidates(slot) && (s.fits() || len(s.candidates) > 0 && s.trimToPriority())
	if fits && (g.distinctHosts != noScope || len(g.limits) > 0) {
		// Only a placement checks the constraints between instances.
		defer t.undoTo(len(t.steps))
		for i := range s.candidates {
			t.TakeOut(s.candidates[i].Alloc)
		}
		return len(t.Place(&Ask{Group: g, Count: 1, within: []int32{slot}})) > 0
	}
	return fits
}

// preemptSearch finds victims for one instance after another. It examines nodes in ascending order
// of a lower bound on their cost, and stops when the remaining nodes cannot be cheaper than the
// best victim set so far.
type preemptSearch struct {
	t         *Trial
	node      nodeSearch
	eligible  map[int32]bool // nil means every node that passes the static checks
	view      *staticView
	excluded  map[int32]bool
	penalised map[int32]bool
	perNode   bool // each node takes one instance
	// vacated marks the nodes on which the search has freed capacity.
	vacated map[int32]bool
	buckets [penalisedBucket + 1][]int32 // slots by the lower bound of the victims' priority
	bucket  int                          // index of the next bucket to examine
	queue   victimHeap
}

const penalisedBucket = maxPriority + 1

func (t *Trial) newPreemptSearch(ask *Ask, node nodeSearch) *preemptSearch {
	node.trial, node.group, node.wanted = t, ask.Group, ask.wanted()
	s := &preemptSearch{t: t, node: node, view: t.f.static(&ask.Group.checks), perNode: ask.Nodes != nil, vacated: map[int32]bool{},
		excluded: t.f.slotSet(ask.Excluded), penalised: t.f.slotSet(ask.Penalised), queue: victimHeap{f: t.f}}
	if ask.Nodes != nil || ask.within != nil {
		s.eligible = map[int32]bool{}
	}
	for slot := range t.f.slotsFor(ask) {
		if s.eligible != nil {
			s.eligible[slot] = true
		}
		bucket, ok := s.node.lowerBound(slot)
		switch {
		case !ok:
			continue
		case s.penalised[slot]:
			bucket = penalisedBucket
		case node.amortize:
			bucket = 0
		}
		s.buckets[bucket] = append(s.buckets[bucket], slot)
	}
	return s
}

// next preempts the cheapest victims for one more instance, and places it.
func (s *preemptSearch) next() (Way, bool) {
	for {
		for s.bucket < len(s.buckets) && (s.queue.Len() == 0 || int(s.queue.list[0].cost.Highest) >= s.bucket) {
			for _, slot := range s.buckets[s.bucket] {
				s.push(slot)
			}
			s.bucket++
		}
		if s.queue.Len() == 0 {
			return Way{}, false
		}
		// Earlier preemptions may have changed the node's victims, for example by using up a
		// budget.
		o, ok := s.victimsOn(heap.Pop(&s.queue).(nodeVictims).slot)
		switch {
		case !ok:
		case s.queue.Len() > 0 && s.queue.before(&s.queue.list[0], &o):
			heap.Push(&s.queue, o)
		default:
			if way, ok := s.commit(o); ok {
				return way, true
			}
		}
	}
}

// victimsOn returns a node's current cheapest victim set. It skips a node on which the instance
// fitted without preemption, because the caller has already tried to place it there.
func (s *preemptSearch) victimsOn(slot int32) (nodeVictims, bool) {
	if !s.view.ok.Has(slot) || s.excluded[slot] || s.eligible != nil && !s.eligible[slot] {
		return nodeVictims{}, false
	}
	o, ok := s.node.cheapest(slot)
	o.cost.LastResort = s.penalised[slot]
	return o, ok && (len(o.victims)+len(o.stopping) > 0 || s.vacated[slot])
}

func (s *preemptSearch) push(slot int32) {
	if o, ok := s.victimsOn(slot); ok {
		heap.Push(&s.queue, o)
	}
}

// commit evicts the victims and places the instance. It changes nothing and reports false if a
// constraint between instances excludes the node.
func (s *preemptSearch) commit(o nodeVictims) (Way, bool) {
	t, mark := s.t, len(s.t.steps)
	victims := slices.Concat(t.unitsOf(o.victims)...)
	s.node.policy.markReclaimed(victims)
	t.evict(o.stopping)
	t.evict(victims)
	placed := t.Place(&Ask{Group: s.node.group, Count: 1, within: []int32{o.slot}})
	if len(placed) == 0 {
		t.undoTo(mark)
		return Way{}, false
	}
	s.node.wanted--
	if s.perNode {
		delete(s.eligible, o.slot)
	}
	freed := []int32{o.slot}
	for i := range victims {
		freed = append(freed, t.f.slots[victims[i].Alloc.GetNodeId()])
	}
	slices.Sort(freed)
	for _, slot := range slices.Compact(freed) {
		s.vacated[slot] = true
		s.push(slot)
	}
	return Way{NodeID: placed[0].NodeID, NodeName: placed[0].NodeName, Victims: victims, Ending: o.stopping, placement: placed[0]}, true
}

// victimHeap is a min-heap of victim sets, ordered by cost.
type victimHeap struct {
	f    *Fleet
	list []nodeVictims
}

func (h *victimHeap) before(a, b *nodeVictims) bool {
	return cmp.Or(a.cost.Compare(&b.cost), cmp.Compare(h.f.hashes[a.slot], h.f.hashes[b.slot]),
		cmp.Compare(h.f.nodes[a.slot].node.GetId(), h.f.nodes[b.slot].node.GetId())) < 0
}

func (h *victimHeap) Len() int           { return len(h.list) }
func (h *victimHeap) Less(i, j int) bool { return h.before(&h.list[i], &h.list[j]) }
func (h *victimHeap) Swap(i, j int)      { h.list[i], h.list[j] = h.list[j], h.list[i] }
func (h *victimHeap) Push(x any)         { h.list = append(h.list, x.(nodeVictims)) }
func (h *victimHeap) Pop() any {
	last := len(h.list) - 1
	x := h.list[last]
	h.list = h.list[:last]
	return x
}
