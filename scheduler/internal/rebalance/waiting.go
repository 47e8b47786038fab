package rebalance

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Waiter is an instance, or a gang, that waits for capacity.
type Waiter struct {
	// Name identifies the job in reasons.
	Name string
	// Count is the number of such instances that wait.
	Count int
	// Place adds one to the fleet for the rest of the round, and returns its nodes, or nil.
	Place func() (nodeIDs []string)
	// Blockers returns the fewest allocations that keep one from fitting, and the nodes that it would
	// use without them. It chooses among the allocations that movable returns, and changes nothing.
	Blockers func(movable func(nodeID string) []*berthv1.Alloc) (blockers []*berthv1.Alloc, nodeIDs []string)
}

const (
	// maxAttempts is the number of sets of blockers that are tried for one waiting instance.
	maxAttempts = 8
	// searchTrials is the cost of a search for blockers, which visits every allocation, in trial placements.
	searchTrials = 24
)

// serveAll frees capacity for the waiting jobs in order.
func (p *planner) serveAll() {
	stuck := map[sibling]bool{}
	for _, w := range p.round.Waiting {
		for range min(w.Count, MaxRoundMoves) {
			if !p.await(w.Place()) && !p.serve(w, stuck) {
				break
			}
		}
	}
}

// await marks the nodes that a waiting job will use, and reports whether there are any.
func (p *planner) await(ids []string) bool {
	for _, id := range ids {
		p.byID[id].awaited = true
	}
	return len(ids) > 0
}

// serve plans moves after which one instance or gang fits, and reports whether it found any. stuck
// holds the groups with an instance that fitted nowhere else.
func (p *planner) serve(w Waiter, stuck map[sibling]bool) bool {
	groupOf := func(a *berthv1.Alloc) sibling { return sibling{nil, a.GetNamespace(), a.GetJob(), a.GetGroup()} }
	movable := func(id string) (list []*berthv1.Alloc) {
		if n := p.byID[id]; p.round.mayLeave(n) {
			for _, a := range n.Allocs {
				if a.Pinned == "" && !stuck[groupOf(a.Alloc)] {
					list = append(list, a.Alloc)
				}
			}
		}
		return list
	}
	for attempts := maxAttempts; attempts > 0 && p.movesLeft > 0 && p.round.trialsLeft > 0; attempts-- {
		blockers, ids := w.Blockers(movable)
		if p.round.trialsLeft -= searchTrials; len(blockers) == 0 {
			return false
		}
		allocs, sources, added := p.allocsOf(blockers)
		if len(allocs) > p.movesLeft || added > p.round.sourcesLeft {
			p.plan.Kept["needed by a waiting job, but the moves exceed max_moves or max_nodes"] += uint32(len(sources))
			return false
		}
		t := p.try(allocs, func(to *Node, _ Alloc) bool {
			return slices.Contains(ids, to.Node.GetId()) || slices.Contains(sources, to)
		})
		if t.failed != nil {
			stuck[groupOf(t.failed)] = true
			continue
		}
		if !p.await(w.Place()) {
			t.revert() // a moved allocation breaks one of the job's constraints
			stuck[groupOf(blockers[0])] = true
			continue
		}
		t.commit(berthv1.GoalWaiting, fmt.Sprintf("frees capacity on %s for the waiting job %s", namesOf(sources), w.Name))
		return true
	}
	return false
}

// allocsOf returns the blockers, the largest first, their nodes, and how many of those are new sources.
func (p *planner) allocsOf(blockers []*berthv1.Alloc) (allocs []Alloc, sources []*Node, added int) {
	for _, b := range blockers {
		n := p.byID[b.GetNodeId()]
		allocs = append(allocs, n.Allocs[slices.IndexFunc(n.Allocs, func(a Alloc) bool { return a.Alloc == b })])
		if slices.Contains(sources, n) {
			continue
		}
		if sources = append(sources, n); !n.isSource {
			added++
		}
	}
	slices.SortFunc(allocs, func(a, b Alloc) int {
		return cmp.Or(cmp.Compare(b.CPUMilli, a.CPUMilli), cmp.Compare(a.GetId(), b.GetId()))
	})
	return allocs, sources, added
}

func namesOf(nodes []*Node) string {
	if len(nodes) > 2 {
		return fmt.Sprintf("%d nodes", len(nodes))
	}
	var names []string
	for _, n := range nodes {
		names = append(names, n.Node.GetName())
	}
	return strings.Join(names, " and ")
}
