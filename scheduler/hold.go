package scheduler

import (
	"math"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// Hold reserves capacity for a pending job while the allocations that block the job exit. On each
// node, a hold covers the job's planned grants minus the resources that the blocking allocations
// still use. The hold grows when ChangeAlloc reports that a blocking allocation has exited, so no
// other job can take the freed resources. A hold uses no quota. All methods accept a nil Hold.
type Hold struct {
	f *Fleet
	// asks are the pending job's asks.
	asks  []*Ask
	nodes []*nodeHold
	// suspended counts the active calls of Suspend.
	suspended int
	// broken is set once a node was removed or its hardware changed.
	broken bool
	// inherited is set if the hold replaced an earlier hold for which Progressed reported true.
	inherited bool
	planned   time.Time
	// steered is nil unless the hold keeps a gang without a requirement in one domain.
	steered *locality
}

// nodeHold is the part of a hold on one node.
type nodeHold struct {
	hold     *Hold
	slot     int32
	id       string
	needs    []topology.Grant
	blockers map[string]*blocker // by allocation ID
	// held is the reserved capacity. The node's usage includes it unless the hold is suspended.
	held topology.Grant
}

// blocker is an allocation that a hold waits for.
type blocker struct {
	alloc    *berthv1.Alloc // nil once it has exited
	deadline time.Time      // zero if unknown
}

// maxHoldTests limits the trial placements when planning a gang's hold. The limit is low because
// holds are planned far more often than preemptions, and a suboptimal hold does not stop running
// work.
const maxHoldTests = 32

// HoldCapacity plans where a pending job will fit, and holds that capacity. The hold covers all
// asks of a gang, and otherwise one instance of the first ask. holdersOn returns a node's
// allocations.
//
// The plan prefers to wait for the allocations with the earliest deadlines, and then for as few
// allocations as possible. It never waits for Endless allocations, or for allocations that another
// hold waits for. HoldCapacity returns nil if no plan exists or the namespace has too little quota
// left. It visits every allocation.
func (f *Fleet) HoldCapacity(asks []*Ask, holdersOn func(nodeID string) []Holder, now time.Time) *Hold {
	h := f.planHold(minimalAsks(asks), holdersOn, now)
	h.install()
	return h
}

// HoldWays reserves the capacity of the preemptions that a trial has planned, while their victims
// stop. The trial must have been undone. asks identifies the job.
func (f *Fleet) HoldWays(asks []*Ask, ways []Way, now time.Time) *Hold {
	if len(asks) == 0 || len(ways) == 0 {
		return nil
	}
	h := f.newHold(asks, ways, now)
	for b := range h.blockers {
		b.deadline = now // victims stop immediately, so there is no time to backfill
	}
	h.install()
	return h
}

// CopyTo installs a copy of the hold on another fleet with the same allocations, and returns the
// copy. It skips the nodes that f does not have.
func (h *Hold) CopyTo(f *Fleet) *Hold {
	if h == nil {
		return nil
	}
	c := &Hold{f: f, asks: h.asks, inherited: h.inherited, planned: h.planned, steered: h.steered}
	for _, n := range h.nodes {
		if slot := f.Slot(n.id); slot != noSlot && n.installed() {
			blockers := make(map[string]*blocker, len(n.blockers))
			for id, b := range n.blockers {
				blockers[id] = &blocker{alloc: b.alloc, deadline: b.deadline}
			}
			c.nodes = append(c.nodes, &nodeHold{hold: c, slot: slot, id: n.id, needs: n.needs, blockers: blockers})
		}
	}
	c.install()
	return c
}

// RenewHold returns h if h is still valid, the job fits once the blocking allocations have exited,
// and no other plan would start the job sooner. Otherwise it releases h and returns a new hold,
// which may be nil.
func (f *Fleet) RenewHold(h *Hold, holdersOn func(nodeID string) []Holder, now time.Time) *Hold {
	if h == nil {
		return nil
	}
	var next *Hold
	keep := false
	h.Suspend(func() {
		next = f.planHold(h.asks, holdersOn, now)
		keep = h.Valid() && !next.soonerThan(h) && h.suffices()
	})
	if keep {
		return h
	}
	if next != nil {
		next.inherited = h.Progressed()
	}
	h.Release()
	next.install()
	return next
}

func (f *Fleet) planHold(asks []*Ask, holdersOn func(nodeID string) []Holder, now time.Time) *Hold {
	plan := func(asks []*Ask) *Hold { return f.earliestHold(asks, holdersOn, now) }
	return f.steer(plan(asks), plan)
}

// earliestHold plans a hold with the preemption search. It replaces each allocation's priority with
// the rank of its expected exit time, so the allocations that exit first are the cheapest.
func (f *Fleet) earliestHold(asks []*Ask, holdersOn func(nodeID string) []Holder, now time.Time) *Hold {
	if len(asks) == 0 {
		return nil
	}
	key, demand := asks[0].Group.Key, demandOf(asks)
	if f.quotas.OverUse(key.Namespace, &demand) != "" {
		return nil
	}
	var buffer []Holder
	t := NewTrial(f, func(nodeID string) []Holder {
		buffer = buffer[:0]
		for _, h := range holdersOn(nodeID) {
			h.Priority, h.Fixed, h.Bounded, h.Gang, h.GangSize = exitRank(h.Deadline, now), h.Endless, false, "", 1
			buffer = append(buffer, h)
		}
		return buffer
	}, nil)
	defer t.Undo()
	// The hold may also wait for the job's own allocations, so the policy leaves the job name
	// empty.
	policy := preemptPolicy{namespace: key.Namespace, priority: maxPriority + 1, maxVictimPriority: maxPriority}
	ways, ok := t.preemptAll(asks, policy, searchEffort{tests: maxHoldTests})
	if !ok {
		return nil
	}
	return f.newHold(asks, ways, now)
}

// exitRank maps a deadline to a rank from 1 to 99 on a logarithmic scale: each rank is 20% more
// remaining time than the previous one. An unknown deadline has rank 100.
func exitRank(deadline, now time.Time) uint32 {
	if deadline.IsZero() {
		return maxPriority
	}
	return min(1+uint32(math.Log(max(deadline.Sub(now).Seconds(), 1))/math.Log(1.2)), maxPriority-1)
}

func (f *Fleet) newHold(asks []*Ask, ways []Way, now time.Time) *Hold {
	h := &Hold{f: f, asks: asks, planned: now}
	byNode := map[string]*nodeHold{}
	for _, way := range ways {
		n := byNode[way.NodeID]
		if n == nil {
			n = &nodeHold{hold: h, slot: f.slots[way.NodeID], id: way.NodeID, blockers: map[string]*blocker{}}
			byNode[way.NodeID], h.nodes = n, append(h.nodes, n)
		}
		if need, err := GrantOf(way.placement.Assignment); err == nil {
			n.needs = append(n.needs, need)
		}
	}
	for _, way := range ways {
		for _, holder := range slices.Concat(way.Victims, way.Ending) {
			if holder.Ending {
				holder.Deadline = now
			}
			if n := byNode[holder.Alloc.GetNodeId()]; n != nil {
				n.blockers[holder.Alloc.GetId()] = &blocker{alloc: holder.Alloc, deadline: holder.Deadline}
			}
		}
	}
	return h
}

func (h *Hold) install() {
	if h != nil && h.steered != nil {
		h.f.steered = append(h.f.steered, h)
	}
	for _, n := range h.parts() {
		h.f.holds[n.slot] = append(h.f.holds[n.slot], n)
		n.held = n.uncovered()
		n.apply()
	}
}

func (h *Hold) parts() []*nodeHold {
	if h == nil {
		return nil
	}
	return h.nodes
}

// Release returns the held capacity to the fleet. Further calls have no effect.
func (h *Hold) Release() {
	if h != nil && h.steered != nil {
		h.f.steered = slices.DeleteFunc(h.f.steered, func(o *Hold) bool { return o == h })
	}
	for _, n := range h.parts() {
		if !n.installed() {
			continue
		}
		if h.suspended == 0 {
			h.f.releaseGrant(n.slot, &n.held)
		}
		if h.f.holds[n.slot] = slices.DeleteFunc(h.f.holds[n.slot], func(o *nodeHold) bool { return o == n }); len(h.f.holds[n.slot]) == 0 {
			delete(h.f.holds, n.slot)
		}
		h.broken = true
	}
}

// Suspend releases the held capacity, calls fn, and then holds the capacity again.
func (h *Hold) Suspend(fn func()) {
	if h == nil {
		fn()
		return
	}
	for _, n := range h.nodes {
		if h.suspended == 0 && n.installed() {
			h.f.releaseGrant(n.slot, &n.held)
		}
	}
	h.suspended++
	fn()
	h.suspended--
	for _, n := range h.nodes {
		if h.suspended == 0 && n.installed() {
			n.apply()
		}
	}
}

// Nodes returns the IDs of the nodes on which the job is planned.
func (h *Hold) Nodes() (ids []string) {
	for _, n := range h.parts() {
		ids = append(ids, n.id)
	}
	return ids
}

// Start returns the time by which all blocking allocations will have exited. It is zero if one of
// them has no deadline.
func (h *Hold) Start() time.Time {
	for b := range h.blockers {
		if b.alloc != nil && b.deadline.IsZero() {
			return time.Time{}
		}
	}
	return h.LastDeadline()
}

// LastDeadline returns the time by which the blocking allocations that have a deadline will have
// exited. No start before it can be promised.
func (h *Hold) LastDeadline() time.Time {
	if h == nil {
		return time.Time{}
	}
	last := h.planned
	for b := range h.blockers {
		if b.alloc != nil && b.deadline.After(last) {
			last = b.deadline
		}
	}
	return last
}

// Waiting returns the number of blocking allocations that have not exited.
func (h *Hold) Waiting() (n int) {
	for b := range h.blockers {
		if b.alloc != nil {
			n++
		}
	}
	return n
}

// Progressed reports whether a blocking allocation has exited.
func (h *Hold) Progressed() bool {
	for b := range h.blockers {
		if b.alloc == nil {
			return true
		}
	}
	return h != nil && h.inherited
}

// Valid reports whether the hold still waits for an allocation, and all its nodes are unchanged
// and available to the job.
func (h *Hold) Valid() bool {
	if h == nil || h.broken || h.Waiting() == 0 {
		return false
	}
	for _, n := range h.nodes {
		if !slices.ContainsFunc(h.asks, func(a *Ask) bool { return h.f.static(&a.Group.checks).ok.Has(n.slot) }) {
			return false
		}
	}
	return true
}

func (h *Hold) blockers(yield func(*blocker) bool) {
	for _, n := range h.parts() {
		for _, b := range n.blockers {
			if !yield(b) {
				return
			}
		}
	}
}

// soonerThan reports whether h would start its job sooner than other. If neither start time is
// known, it compares the numbers of blocking allocations.
func (h *Hold) soonerThan(other *Hold) bool {
	start, otherStart := h.Start(), other.Start()
	switch {
	case h == nil:
		return false
	case start.IsZero():
		return otherStart.IsZero() && h.Waiting() < other.Waiting()
	}
	return otherStart.IsZero() || start.Before(otherStart)
}

// suffices reports whether the job fits once its blockers have exited. The hold must be suspended.
func (h *Hold) suffices() bool {
	t := NewTrial(h.f, nil, nil)
	defer t.Undo()
	for _, b := range slices.Collect(h.blockers) {
		if b.alloc != nil {
			t.TakeOut(b.alloc)
		}
	}
	return h.f.fitsSomewhere(h.asks)
}

func (n *nodeHold) installed() bool { return slices.Contains(n.hold.f.holds[n.slot], n) }

func (n *nodeHold) apply() {
	n.hold.f.nodes[n.slot].usage.Force(&n.held)
	n.hold.f.usageChanged(n.slot)
}

// uncovered returns the part of the planned grants that the blockers do not hold.
func (n *nodeHold) uncovered() topology.Grant {
	var covered []topology.Grant
	for _, b := range n.blockers {
		if grant, err := GrantOf(b.alloc.GetAssignment()); b.alloc != nil && err == nil {
			covered = append(covered, grant)
		}
	}
	return topology.Difference(n.needs, covered)
}

// updateHolds adjusts the holds on a node after the grant of an allocation has changed. a is nil
// if the allocation has released its grant.
func (f *Fleet) updateHolds(slot int32, id string, a *berthv1.Alloc) {
	for _, n := range f.holds[slot] {
		b := n.blockers[id]
		if b == nil {
			continue
		}
		b.alloc = a
		if n.hold.suspended > 0 {
			n.held = n.uncovered()
			continue
		}
		f.releaseGrant(slot, &n.held)
		n.held = n.uncovered()
		n.apply()
	}
}

// dropHolds invalidates the holds on a node whose usage is being replaced.
func (f *Fleet) dropHolds(slot int32) {
	for _, n := range f.holds[slot] {
		n.hold.broken = true
	}
	delete(f.holds, slot)
}

// isAwaited reports whether a hold that is not suspended waits for the allocation.
func (f *Fleet) isAwaited(a *berthv1.Alloc) bool {
	return len(f.holds) > 0 && slices.ContainsFunc(f.holds[f.Slot(a.GetNodeId())], func(n *nodeHold) bool {
		return n.hold.suspended == 0 && n.blockers[a.GetId()] != nil
	})
}

// heldAgainst reports whether the group would fit on a node if the node had no holds. If so, it
// also returns the owner of one of those holds.
func (f *Fleet) heldAgainst(g *Group, slot int32) (owner GroupKey, held bool) {
	u := f.nodes[slot].usage
	for _, n := range f.holds[slot] {
		if n.hold.suspended == 0 {
			owner, held = n.hold.asks[0].Group.Key, true
			u.Remove(&n.held)
			defer u.Force(&n.held)
		}
	}
	return owner, held && f.fitsOn(u, g)
}
