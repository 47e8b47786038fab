// Package rebalance plans how to move allocations in order to free whole nodes. It decides which
// nodes to empty and in what order. The caller places each moved allocation.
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
	// Selected marks a node that may be emptied. Any node may receive allocations.
	Selected bool
}

// Alloc is an allocation that holds its grant.
type Alloc struct {
	*berthv1.Alloc
	Priority uint32
	CPUMilli uint64
	// Pinned is the reason why the allocation cannot move, or empty if it can.
	Pinned string
}

// Placer moves an allocation to a node that is not excluded. It returns the allocation as it
// is after the move and a function that reverts the move, or nil if no node fits.
type Placer func(a *berthv1.Alloc, excluded []string) (moved *berthv1.Alloc, undo func())

// Plan returns at most maxMoves moves. It first frees the GPUs of nodes, and then whole nodes. It
// is greedy, and starts with the nodes whose allocations have the lowest priority, then the lowest
// count, then the least CPU. No allocation moves to a node that is already free, and a node that
// cannot be freed keeps all its allocations. Plan modifies nodes.
func Plan(nodes []*Node, place Placer, maxMoves int) *berthv1.RebalancePlan {
	p := planner{nodes: map[string]*Node{}, place: place, movesLeft: maxMoves, plan: &berthv1.RebalancePlan{Kept: map[string]uint32{}}}
	for _, n := range nodes {
		p.nodes[n.Node.GetId()] = n
		slices.SortFunc(n.Allocs, func(a, b Alloc) int {
			return cmp.Or(cmp.Compare(a.Priority, b.Priority), cmp.Compare(a.GetId(), b.GetId()))
		})
	}
	p.plan.EmptyBefore, p.plan.FreeGpuNodesBefore = p.countFree()
	for _, gpusOnly := range []bool{true, false} {
		for _, n := range candidates(nodes, gpusOnly) {
			p.free(n, gpusOnly)
		}
	}
	p.plan.EmptyAfter, p.plan.FreeGpuNodesAfter = p.countFree()
	return p.plan
}

type planner struct {
	nodes     map[string]*Node // by ID
	place     Placer
	movesLeft int
	plan      *berthv1.RebalancePlan
}

const gpuKind = "gpu"

func holdsGPU(a Alloc) bool {
	return slices.ContainsFunc(a.GetAssignment().GetTasks(), func(t *berthv1.TaskGrant) bool {
		return slices.ContainsFunc(t.GetDevices(), func(d *berthv1.DeviceGrant) bool { return d.GetKind() == gpuKind })
	})
}

// gpusFree reports whether the node has GPUs and none is in use.
func (n *Node) gpusFree() bool {
	return !slices.ContainsFunc(n.Allocs, holdsGPU) &&
		slices.ContainsFunc(n.Node.GetHardware().GetDevices(), func(d *berthv1.Device) bool { return d.GetKind() == gpuKind })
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
		for _, a := range n.toMove(gpusOnly) {
			e = effort{max(e.priority, a.Priority), e.moves + 1, e.milli + a.CPUMilli}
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
	if len(allocs) == 0 || len(allocs) > p.movesLeft {
		return
	}
	if i := slices.IndexFunc(allocs, func(a Alloc) bool { return a.Pinned != "" }); i >= 0 {
		p.plan.Kept[allocs[i].Pinned]++
		return
	}
	moved := p.moveAll(allocs, p.excluded(n))
	if moved == nil {
		p.plan.Kept["no room elsewhere"]++
		return
	}
	for i, a := range allocs {
		p.record(n, a, moved[i])
	}
	p.movesLeft -= len(allocs)
	if name := n.Node.GetName(); slices.ContainsFunc(allocs, holdsGPU) && !slices.Contains(p.plan.GpuNodesFreed, name) {
		p.plan.GpuNodesFreed = append(p.plan.GpuNodesFreed, name)
	}
	if len(n.Allocs) == 0 {
		p.plan.Emptied = append(p.plan.Emptied, n.Node.GetName())
	}
}

// excluded returns the nodes that must not receive allocations from source: source itself, empty
// nodes, and nodes whose GPUs are all free.
func (p *planner) excluded(source *Node) (ids []string) {
	for id, n := range p.nodes {
		if n == source || len(n.Allocs) == 0 || n.gpusFree() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// moveAll returns the moved allocations. If one does not fit, it reverts the others and returns nil.
func (p *planner) moveAll(allocs []Alloc, excluded []string) (moved []*berthv1.Alloc) {
	var undos []func()
	for _, a := range allocs {
		to, undo := p.place(a.Alloc, excluded)
		if to == nil {
			for _, undo := range slices.Backward(undos) {
				undo()
			}
			return nil
		}
		moved, undos = append(moved, to), append(undos, undo)
	}
	return moved
}

func (p *planner) record(source *Node, a Alloc, moved *berthv1.Alloc) {
	p.plan.Moves = append(p.plan.Moves, &berthv1.Move{
		AllocId: a.GetId(), Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup(), Index: a.GetIndex(),
		FromNodeId: a.GetNodeId(), FromNode: source.Node.GetName(),
		ToNodeId: moved.GetNodeId(), ToNode: moved.GetNodeName(), Assignment: moved.GetAssignment(),
	})
	source.Allocs = slices.DeleteFunc(source.Allocs, func(o Alloc) bool { return o.Alloc == a.Alloc })
	a.Alloc, a.Pinned = moved, "moved once already"
	target := p.nodes[moved.GetNodeId()]
	target.Allocs = append(target.Allocs, a)
}
