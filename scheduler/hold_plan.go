package scheduler

import (
	"math"
	"slices"
	"time"
)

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
	h.claim = true
	for b := range h.blockers {
		b.deadline = now // victims stop immediately, so there is no time to backfill
	}
	h.install()
	return h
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

// planHold plans within the domain that a gang waits for, if there is one.
func (f *Fleet) planHold(asks []*Ask, holdersOn func(nodeID string) []Holder, now time.Time) *Hold {
	if f.isPatient(asks) {
		if rule := f.awaitedLocality(asks, nil); rule != nil {
			asks = withRule(asks, rule)
		}
	}
	return f.earliestHold(asks, holdersOn, now)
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
