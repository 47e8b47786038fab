package scheduler

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/rebalance"
)

type (
	// Load is an amount of measured use.
	Load = rebalance.Load
	// NodeLoad is a node's measured use.
	NodeLoad = rebalance.NodeLoad
	// MoveJournal records the moves that a rebalancing policy has started.
	MoveJournal = rebalance.Journal
)

// Balance is the input for one round of a rebalancing policy.
type Balance struct {
	// Policy has its defaults applied.
	Policy *berthv1.RebalancePolicy
	Now    time.Time
	// Journal holds the policy's earlier moves. The caller adds each move that it starts.
	Journal MoveJournal
	// MoversOn returns the allocations that keep a node from being empty.
	MoversOn func(nodeID string) []Mover
	// Waiting lists the jobs that wait for capacity, in the order of the queue.
	Waiting []WaitingAsks
	// Load returns a node's measured use, or nil if it is unknown. It is needed for the goal "load".
	Load func(*berthv1.Node) *NodeLoad
	// Closed holds the IDs of further nodes that must receive no allocation.
	Closed map[string]bool
}

// WaitingAsks are asks of one job that must fit together. Count is the number of times that they wait.
type WaitingAsks struct {
	Asks  []*Ask
	Count int
}

// Plan returns the moves of the next round, and applies them to the fleet. Moves of different jobs
// can be carried out concurrently. Nodes that are held, ineligible or faulty are left alone.
func (b *Balance) Plan(f *Fleet) *berthv1.RebalancePlan {
	nodes, place := f.movable(b.MoversOn, b.Policy.GetPool())
	round := rebalance.Round{Policy: b.Policy, Now: b.Now, Journal: b.Journal, MaxSources: int(b.Policy.GetMaxNodes())}
	for _, n := range nodes {
		if n.Node.GetHold().Counts() {
			round.MaxSources--
		}
		n.Selected = n.Selected && n.Node.GetHold() == nil && n.Node.GetEligibility() == berthv1.Node_eligible && Undisturbed(n.Node)
		n.Closed = !n.Selected || b.Closed[n.Node.GetId()]
		if n.Selected && b.Policy.Has(berthv1.GoalLoad) {
			n.Load = b.Load(n.Node)
		}
	}
	waiting := NewTrial(f, nil, nil)
	defer waiting.Undo()
	for _, w := range b.Waiting {
		key := w.Asks[0].Group.Key
		round.Waiting = append(round.Waiting, rebalance.Waiter{
			Name: key.Namespace + "/" + key.Job, Count: w.Count,
			Place: func() []string { return waiting.placeAll(w.Asks) },
			Blockers: func(movable func(string) []*berthv1.Alloc) ([]*berthv1.Alloc, []string) {
				return f.blockers(w.Asks, movable)
			},
		})
	}
	return rebalance.PlanRound(nodes, place, round)
}

// Undisturbed reports whether a node is ready, is not draining and has no fault that stops placement.
func Undisturbed(n *berthv1.Node) bool {
	return n.GetStatus() == berthv1.Node_ready && n.GetDrain() == nil && !slices.ContainsFunc(n.GetConditions(), (*berthv1.NodeCondition).GetStopsPlacement)
}

// placeAll places all instances of the asks or none, and returns their nodes.
func (t *Trial) placeAll(asks []*Ask) (nodeIDs []string) {
	placed, _ := PlaceGang(t.f, asks)
	for _, p := range placed {
		t.steps, nodeIDs = append(t.steps, step{group: asks[p.Ask].Group, placement: p}), append(nodeIDs, p.NodeID)
	}
	return nodeIDs
}

// blockers implements rebalance.Waiter.Blockers with the preemption search, in which every movable
// allocation has the same priority.
func (f *Fleet) blockers(asks []*Ask, movable func(nodeID string) []*berthv1.Alloc) (blockers []*berthv1.Alloc, nodeIDs []string) {
	t := NewTrial(f, func(nodeID string) (holders []Holder) {
		for _, a := range movable(nodeID) {
			holders = append(holders, HolderOf(a, 1))
		}
		return holders
	}, nil)
	defer t.Undo()
	policy := preemptPolicy{namespace: asks[0].Group.Key.Namespace, priority: maxPriority + 1, maxVictimPriority: maxPriority}
	ways, _ := t.preemptAll(asks, policy, searchEffort{tests: maxHoldTests})
	for _, way := range ways {
		nodeIDs = append(nodeIDs, way.NodeID)
		for _, h := range way.Victims {
			if !slices.Contains(blockers, h.Alloc) {
				blockers = append(blockers, h.Alloc)
			}
		}
	}
	return blockers, nodeIDs
}
