package scheduler

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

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
