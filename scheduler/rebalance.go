package scheduler

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/rebalance"
)

// Mover is an allocation that Rebalance may move.
type Mover struct {
	Alloc *berthv1.Alloc
	// Group is the allocation's group. It may be nil if Stays is set.
	Group *Group
	// Stays is the reason why the allocation cannot move, or empty if it can.
	Stays string
}

// Rebalance plans moves that free the GPUs of nodes, and then whole nodes, and applies them to the
// fleet. The moves can be carried out in order: each destination has enough capacity while the
// allocation still holds its old grant. moversOn returns the allocations that hold grants on a
// node. Only nodes in pool are freed, unless pool is empty or AllPools.
func Rebalance(f *Fleet, moversOn func(nodeID string) []Mover, pool string, maxMoves int) *berthv1.RebalancePlan {
	var nodes []*rebalance.Node
	groups := map[*berthv1.Alloc]*Group{}
	for _, n := range f.nodes {
		if n.node == nil {
			continue
		}
		node := &rebalance.Node{Node: n.node, Selected: pool == "" || pool == AllPools || poolOf(n.node) == pool}
		for _, m := range moversOn(n.node.GetId()) {
			a := rebalance.Alloc{Alloc: m.Alloc, Priority: maxPriority + 1, CPUMilli: UseOf(m.Alloc.GetAssignment()).CPUMilli, Pinned: m.Stays}
			if m.Group != nil {
				a.Priority, groups[m.Alloc] = m.Group.Priority, m.Group
			}
			node.Allocs = append(node.Allocs, a)
		}
		nodes = append(nodes, node)
	}
	return rebalance.Plan(nodes, func(a *berthv1.Alloc, excluded []string) (*berthv1.Alloc, func()) {
		return f.move(groups[a], a, excluded)
	}, maxMoves)
}

// move implements rebalance.Placer for an allocation of g.
func (f *Fleet) move(g *Group, a *berthv1.Alloc, excluded []string) (*berthv1.Alloc, func()) {
	// Until the new instance is placed, the old one keeps its grant but does not count as an instance.
	stopping := &berthv1.Alloc{NodeId: a.GetNodeId(), Desired: berthv1.Alloc_stop, Assignment: a.GetAssignment()}
	f.ChangeAlloc(a, nil)
	f.ChangeAlloc(nil, stopping)
	placed, _ := Place(f, []*Ask{{Group: g, Count: 1, Excluded: excluded, Silent: true}})
	f.ChangeAlloc(stopping, nil)
	if len(placed) == 0 {
		f.ChangeAlloc(nil, a)
		return nil, nil
	}
	moved := a.ShallowCopy()
	moved.NodeId, moved.NodeName, moved.Assignment = placed[0].NodeID, placed[0].NodeName, placed[0].Assignment
	return moved, func() {
		f.Undo(g, placed[0])
		f.ChangeAlloc(nil, a)
	}
}
