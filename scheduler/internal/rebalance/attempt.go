package rebalance

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const keptNoCapacity = "no room elsewhere"

// attempt is a set of moves that are applied to the fleet but are not in the plan yet.
type attempt struct {
	p      *planner
	allocs []Alloc
	moved  []*berthv1.Alloc
	undos  []func()
	// failed is the allocation that fits nowhere, or nil. A failed attempt has been reverted.
	failed *berthv1.Alloc
}

// try moves all allocations, each to a node that refuses accepts. If one does not fit, it moves none.
func (p *planner) try(allocs []Alloc, refuses func(to *Node, a Alloc) bool) *attempt {
	t := &attempt{p: p, allocs: allocs}
	var excluded []string
	for _, a := range allocs {
		excluded = excluded[:0]
		barred := p.round.barred(a)
		for _, n := range p.nodes {
			if n.Closed || barred(n) || refuses(n, a) {
				excluded = append(excluded, n.Node.GetId())
			}
		}
		moved, undo := p.place(a.Alloc, excluded)
		if moved == nil {
			t.revert()
			t.failed = a.Alloc
			return t
		}
		to := p.byID[moved.GetNodeId()]
		added := to.added
		to.arrivals, to.added = to.arrivals+1, added.plus(a.Used)
		p.round.count(to, a, 1)
		t.moved, t.undos = append(t.moved, moved), append(t.undos, func() {
			undo()
			to.arrivals, to.added = to.arrivals-1, added
			p.round.count(to, a, -1)
		})
	}
	return t
}

func (t *attempt) revert() {
	for _, undo := range slices.Backward(t.undos) {
		undo()
	}
}

// commit adds the moves to the plan.
func (t *attempt) commit(goal, reason string) {
	p := t.p
	for i, a := range t.allocs {
		moved := t.moved[i]
		source, target := p.byID[a.GetNodeId()], p.byID[moved.GetNodeId()]
		p.plan.Moves = append(p.plan.Moves, &berthv1.Move{
			AllocId: a.GetId(), Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup(), Index: a.GetIndex(),
			FromNodeId: a.GetNodeId(), FromNode: source.Node.GetName(),
			ToNodeId: moved.GetNodeId(), ToNode: moved.GetNodeName(), Assignment: moved.GetAssignment(),
			Goal: goal, Reason: reason, Live: a.Live,
		})
		if !source.isSource && p.round != nil {
			p.round.sourcesLeft--
		}
		source.isSource = true
		source.Allocs = slices.DeleteFunc(source.Allocs, func(o Alloc) bool { return o.Alloc == a.Alloc })
		a.Alloc, a.Pinned = moved, "moved once already"
		target.Allocs = append(target.Allocs, a)
	}
	p.movesLeft -= len(t.allocs)
}
