package scheduler

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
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
	// claim is set if the job has preempted the blocking allocations.
	claim bool
}

// CopyTo installs a copy of the hold on another fleet with the same allocations, and returns the
// copy. It skips the nodes that f does not have.
func (h *Hold) CopyTo(f *Fleet) *Hold {
	if h == nil {
		return nil
	}
	c := &Hold{f: f, asks: h.asks, inherited: h.inherited, planned: h.planned, claim: h.claim}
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

func (h *Hold) install() {
	if h != nil && h.claim {
		h.f.claims = append(h.f.claims, h)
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
	if h != nil && h.claim {
		h.f.claims = slices.DeleteFunc(h.f.claims, func(o *Hold) bool { return o == h })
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

// HoldFor reserves the grants of planned allocations on one node, apart from what the leaving allocations on that
// node still hold.
func (f *Fleet) HoldFor(planned, leaving []*berthv1.Alloc, now time.Time) *Hold {
	ways := make([]Way, len(planned))
	for i, a := range planned {
		ways[i] = Way{NodeID: a.GetNodeId(), placement: Placement{Assignment: a.GetAssignment()}}
	}
	for _, a := range leaving {
		ways[0].Victims = append(ways[0].Victims, Holder{Alloc: a})
	}
	h := f.newHold([]*Ask{{Group: &Group{Key: groupOf(planned[0])}}}, ways, now)
	h.install()
	return h
}

// Broken reports whether the hold was released, or one of its nodes was removed or has other hardware.
func (h *Hold) Broken() bool { return h == nil || h.broken }
