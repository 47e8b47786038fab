package rebalance

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A policy does not oscillate, for two independent reasons.
//
// While the workload and its load are constant, each goal makes progress that no goal undoes. A move
// for load leaves an overloaded node, and no move overloads a node. A move for a waiting job is planned
// only if the job then fits. Consolidation frees a node or its GPUs, and never fills a free one.
//
// When the load changes, the journal and the cooldown apply: an instance stays for the cooldown, and
// does not return to a node that it left within the period.

const (
	// MaxRoundMoves is the maximum number of moves in a round.
	MaxRoundMoves = 32
	// maxTrials bounds the trial placements in a round, each of which visits every node.
	maxTrials = 1024

	keptCooldown = "an allocation on the node is in its cooldown"
)

// Round is the input for one round of a policy.
type Round struct {
	// Policy has its defaults applied.
	Policy  *berthv1.RebalancePolicy
	Now     time.Time
	Journal Journal
	// MaxSources is the number of nodes that allocations may leave.
	MaxSources int
	Waiting    []Waiter
}

// round holds the limits of a Round. Its methods allow everything if it is nil.
type round struct {
	Round
	sourcesLeft, trialsLeft int
	left                    map[uint32][]entry // the journal by instance
	siblings                map[sibling]int    // instances of groups that spread
}

type sibling struct {
	node                  *Node
	namespace, job, group string
}

// PlanRound returns the next moves of a policy. No node is both a source and a destination, so moves
// of different jobs may run concurrently. PlanRound modifies nodes.
func PlanRound(nodes []*Node, place Placer, in Round) *berthv1.RebalancePlan {
	policy := in.Policy
	in.Journal = in.Journal.Since(in.Now.Add(-policy.GetPeriod().AsDuration()))
	r := &round{Round: in, sourcesLeft: in.MaxSources, trialsLeft: maxTrials, left: map[uint32][]entry{}, siblings: map[sibling]int{}}
	for i := range in.Journal.Len() {
		e := in.Journal.at(i)
		r.left[e.instance] = append(r.left[e.instance], e)
	}
	r.prepare(nodes)
	p := newPlanner(nodes, func(a *berthv1.Alloc, excluded []string) (*berthv1.Alloc, func()) {
		r.trialsLeft--
		return place(a, excluded)
	}, min(MaxRoundMoves, int(policy.GetMaxMoves())-in.Journal.Len()))
	p.round = r
	if policy.Has(berthv1.GoalLoad) {
		p.relieveAll()
	}
	if policy.Has(berthv1.GoalWaiting) {
		p.serveAll()
	}
	if policy.Has(berthv1.GoalConsolidate) && len(p.plan.GetMoves()) == 0 {
		p.consolidate()
	}
	return p.finish()
}

// prepare pins the allocations that were placed, or failed to move, within the cooldown.
func (r *round) prepare(nodes []*Node) {
	since := r.Now.Add(-r.Policy.GetCooldown().AsDuration())
	recent := map[uint32]bool{} // hashes of the nodes with a move in the cooldown
	for i := range r.Journal.Len() {
		if e := r.Journal.at(i); e.time.After(since) {
			recent[e.node] = true
		}
	}
	for _, n := range nodes {
		n.hash = hashOf(n.Node.GetId())
		for i := range n.Allocs {
			a := &n.Allocs[i]
			r.count(n, *a, 1)
			young := a.GetCreateTime() != nil && a.GetCreateTime().AsTime().After(since)
			if a.Pinned == "" && (young || recent[n.hash] && slices.ContainsFunc(r.left[hashOfInstance(a)], func(e entry) bool { return e.time.After(since) })) {
				a.Pinned = keptCooldown
			}
		}
	}
}

// mayLeave reports whether a node may be the source of a move.
func (r *round) mayLeave(n *Node) bool {
	return r == nil || n.Selected && n.arrivals == 0 && (n.isSource || r.sourcesLeft > 0) && r.trialsLeft > 0
}

// barred returns a test for the nodes that a must not move to, whatever the goal.
func (r *round) barred(a Alloc) func(*Node) bool {
	if r == nil {
		return func(*Node) bool { return false }
	}
	left, byLoad := r.left[hashOfInstance(a)], r.Policy.Has(berthv1.GoalLoad)
	return func(n *Node) bool {
		return n.isSource || n.Node.GetId() == a.GetNodeId() || byLoad && !r.hasMargin(n, a.Used) ||
			slices.ContainsFunc(left, func(e entry) bool { return e.node == n.hash })
	}
}

func (r *round) count(n *Node, a Alloc, change int) {
	if r != nil && a.Spreads {
		r.siblings[sibling{n, a.GetNamespace(), a.GetJob(), a.GetGroup()}] += change
	}
}

// hasSibling reports whether moving a to a node would put two instances of a service together.
func (r *round) hasSibling(n *Node, a Alloc) bool {
	return r != nil && a.Spreads && r.siblings[sibling{n, a.GetNamespace(), a.GetJob(), a.GetGroup()}] > 0
}
