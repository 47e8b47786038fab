// Package rebalance plans how to move allocations in order to free whole nodes, relieve overloaded
// nodes or free capacity for waiting jobs. It decides what to move and in what order. The caller
// places each moved allocation.
package rebalance

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Node is a node with its allocations.
type Node struct {
	Node   *berthv1.Node
	Allocs []Alloc
	// Selected marks a node that allocations may leave, and Closed one that receives none.
	Selected, Closed bool
	// Load is the node's measured load, or nil if it is unknown.
	Load *NodeLoad

	// isSource is set once the node is the source of a move. awaited is set if a waiting job will use it.
	isSource, awaited bool
	// arrivals counts the allocations that move to the node, and added is their load.
	arrivals int
	added    Load
	hash     uint32 // of the ID, as in the journal
}

// Alloc is an allocation that holds its grant.
type Alloc struct {
	*berthv1.Alloc
	Priority uint32
	CPUMilli uint64
	// Pinned is the reason why the allocation cannot move, or empty if it can.
	Pinned string
	// Live is set if the allocation migrates live.
	Live bool
	// Spreads is set if the instances of its group prefer distinct nodes.
	Spreads bool
	// Used is its measured load.
	Used Load
}

// Placer moves an allocation to a node that is not excluded. It returns the allocation as it
// is after the move and a function that reverts the move, or nil if no node fits.
type Placer func(a *berthv1.Alloc, excluded []string) (moved *berthv1.Alloc, undo func())

// Plan returns at most maxMoves moves. It first frees the GPUs of nodes, and then whole nodes. It
// is greedy, and starts with the nodes whose allocations have the lowest priority, then the lowest
// count, then the least CPU. No allocation moves to a node that is already free, and a node that
// cannot be freed keeps all its allocations. Plan modifies nodes.
func Plan(nodes []*Node, place Placer, maxMoves int) *berthv1.RebalancePlan {
	p := newPlanner(nodes, place, maxMoves)
	p.consolidate()
	return p.finish()
}

type planner struct {
	nodes     []*Node
	byID      map[string]*Node
	place     Placer
	movesLeft int
	plan      *berthv1.RebalancePlan
	// round holds the limits of a policy. It is nil for Plan.
	round *round
}

func newPlanner(nodes []*Node, place Placer, maxMoves int) *planner {
	p := &planner{nodes: nodes, byID: make(map[string]*Node, len(nodes)), place: place, movesLeft: maxMoves, plan: &berthv1.RebalancePlan{Kept: map[string]uint32{}}}
	for _, n := range nodes {
		p.byID[n.Node.GetId()] = n
		slices.SortFunc(n.Allocs, func(a, b Alloc) int {
			return cmp.Or(cmp.Compare(a.Priority, b.Priority), cmp.Compare(a.GetId(), b.GetId()))
		})
	}
	p.plan.EmptyBefore, p.plan.FreeGpuNodesBefore = p.countFree()
	return p
}

func (p *planner) finish() *berthv1.RebalancePlan {
	p.plan.EmptyAfter, p.plan.FreeGpuNodesAfter = p.countFree()
	return p.plan
}

func (p *planner) consolidate() {
	for _, gpusOnly := range []bool{true, false} {
		for _, n := range candidates(p.nodes, gpusOnly) {
			p.free(n, gpusOnly)
		}
	}
}

const gpuKind = "gpu"

func holdsGPU(a Alloc) bool {
	return slices.ContainsFunc(a.GetAssignment().GetTasks(), func(t *berthv1.TaskGrant) bool {
		return slices.ContainsFunc(t.GetDevices(), func(d *berthv1.DeviceGrant) bool { return d.GetKind() == gpuKind })
	})
}

// gpusFree reports whether the node has GPUs and none is in use.
func (n *Node) gpusFree() bool {
	return slices.ContainsFunc(n.Node.GetHardware().GetDevices(), func(d *berthv1.Device) bool { return d.GetKind() == gpuKind }) &&
		!slices.ContainsFunc(n.Allocs, holdsGPU)
}

// toMove returns the allocations that must leave the node.
func (n *Node) toMove(gpusOnly bool) []Alloc {
	return slices.DeleteFunc(slices.Clone(n.Allocs), func(a Alloc) bool { return gpusOnly && !holdsGPU(a) })
}

func (p *planner) countFree() (empty, gpusFree uint32) {
	for _, n := range p.nodes {
		if len(n.Allocs) == 0 {
			empty++
		}
		if n.gpusFree() {
			gpusFree++
		}
	}
	return empty, gpusFree
}

// candidates returns the nodes to free, the easiest first.
func candidates(nodes []*Node, gpusOnly bool) (sorted []*Node) {
	type effort struct {
		priority uint32
		moves    int
		milli    uint64
	}
	efforts := map[*Node]effort{}
	for _, n := range nodes {
		var e effort
		for _, a := range n.Allocs {
			if !gpusOnly || holdsGPU(a) {
				e = effort{max(e.priority, a.Priority), e.moves + 1, e.milli + a.CPUMilli}
			}
		}
		if n.Selected && e.moves > 0 {
			sorted, efforts[n] = append(sorted, n), e
		}
	}
	slices.SortFunc(sorted, func(a, b *Node) int {
		x, y := efforts[a], efforts[b]
		return cmp.Or(cmp.Compare(x.priority, y.priority), cmp.Compare(x.moves, y.moves), cmp.Compare(x.milli, y.milli),
			cmp.Compare(a.Node.GetName(), b.Node.GetName()), cmp.Compare(a.Node.GetId(), b.Node.GetId()))
	})
	return sorted
}

// free moves all allocations that must leave the node. If any of them cannot move, it moves none.
func (p *planner) free(n *Node, gpusOnly bool) {
	allocs := n.toMove(gpusOnly)
	if len(allocs) == 0 || len(allocs) > p.movesLeft || !p.round.mayLeave(n) || n.awaited {
		return
	}
	if i := slices.IndexFunc(allocs, func(a Alloc) bool { return a.Pinned != "" }); i >= 0 {
		p.plan.Kept[allocs[i].Pinned]++
		return
	}
	t := p.try(allocs, func(to *Node, a Alloc) bool {
		return to == n || len(to.Allocs) == 0 || to.gpusFree() || p.round.hasSibling(to, a)
	})
	if t.failed != nil {
		p.plan.Kept[keptNoCapacity]++
		return
	}
	reason := "empties " + n.Node.GetName()
	if len(allocs) < len(n.Allocs) {
		reason = "frees the GPUs of " + n.Node.GetName()
	}
	t.commit(berthv1.GoalConsolidate, reason)
	if name := n.Node.GetName(); slices.ContainsFunc(allocs, holdsGPU) && !slices.Contains(p.plan.GpuNodesFreed, name) {
		p.plan.GpuNodesFreed = append(p.plan.GpuNodesFreed, name)
	}
	if len(n.Allocs) == 0 {
		p.plan.Emptied = append(p.plan.Emptied, n.Node.GetName())
	}
}
