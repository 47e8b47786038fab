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
	// Live is set if the allocation migrates live.
	Live bool
	// Used is the allocation's measured load.
	Used Load
}

// Rebalance plans moves that free the GPUs of nodes, and then whole nodes, and applies them to the
// fleet. The moves can be carried out in order: each destination has enough capacity while the
// allocation still holds its old grant. moversOn returns the allocations that hold grants on a
// node. Only nodes in pool are freed, unless pool is empty or AllPools.
func Rebalance(f *Fleet, moversOn func(nodeID string) []Mover, pool string, maxMoves int) *berthv1.RebalancePlan {
	nodes, place := f.movable(moversOn, pool)
	return rebalance.Plan(nodes, place, maxMoves)
}

// movable returns the planner's view of the fleet, and the function that moves its allocations.
func (f *Fleet) movable(moversOn func(nodeID string) []Mover, pool string) (nodes []*rebalance.Node, place rebalance.Placer) {
	groups := map[*berthv1.Alloc]*Group{}
	for _, n := range f.nodes {
		if n.node == nil {
			continue
		}
		movers := moversOn(n.node.GetId())
		node := &rebalance.Node{Node: n.node, Selected: pool == "" || pool == AllPools || poolOf(n.node) == pool, Allocs: make([]rebalance.Alloc, 0, len(movers))}
		for _, m := range movers {
			a := rebalance.Alloc{Alloc: m.Alloc, Priority: maxPriority + 1, CPUMilli: UseOf(m.Alloc.GetAssignment()).CPUMilli, Pinned: m.Stays, Live: m.Live, Used: m.Used}
			if m.Group != nil {
				a.Priority, a.Spreads, groups[m.Alloc] = m.Group.Priority, m.Group.avoidSelf, m.Group
			}
			node.Allocs = append(node.Allocs, a)
		}
		nodes = append(nodes, node)
	}
	return nodes, func(a *berthv1.Alloc, excluded []string) (*berthv1.Alloc, func()) {
		return f.move(groups[a], a, excluded)
	}
}

// move implements rebalance.Placer for an allocation of g.
func (f *Fleet) move(g *Group, a *berthv1.Alloc, excluded []string) (*berthv1.Alloc, func()) {
	// As in a real move, the old instance keeps its grant and its quota until the new one is placed.
	placed, _ := Place(f, []*Ask{{Group: g, Count: 1, Excluded: excluded, Leaving: []string{a.GetNodeId()}, Silent: true}})
	if len(placed) == 0 {
		return nil, nil
	}
	f.ChangeAlloc(a, nil)
	moved := a.ShallowCopy()
	moved.NodeId, moved.NodeName, moved.Assignment = placed[0].NodeID, placed[0].NodeName, placed[0].Assignment
	return moved, func() {
		f.Undo(g, placed[0])
		f.ChangeAlloc(nil, a)
	}
}
