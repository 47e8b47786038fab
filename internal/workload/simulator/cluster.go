package simulator

import (
	"cmp"
	"maps"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Rules gives a Cluster the servers' state, and their decisions other than placement.
type Rules interface {
	// Allocs returns the stored allocations that hold grants on a node.
	Allocs(nodeID string) []*berthv1.Alloc
	// Holder describes a stored or simulated allocation.
	Holder(*berthv1.Alloc) scheduler.Holder
	// Gang returns the latest allocation of each member of an allocation's gang.
	Gang(*berthv1.Alloc) []*berthv1.Alloc
	// Disruptions returns how many running instances a group may lose.
	Disruptions(scheduler.GroupKey) int
	// Pace is called after nodes have failed. It reports whether the servers slow down the restarts.
	Pace(failed []string) bool
	// Successors returns what replaces allocations that have been evicted or whose nodes are down or
	// draining, in the order in which the servers set capacity aside.
	Successors([]*berthv1.Alloc) ([]*Request, []Casualty)
	// Changed is called for each change of an allocation, and for its undoing. Either may be nil.
	Changed(before, after *berthv1.Alloc)
}

// Cluster is a private copy of a cluster, on which nodes fail and jobs are placed. Every change can
// be undone at a cost that does not depend on the cluster's size. It is not safe for concurrent use.
type Cluster struct {
	fleet *scheduler.Fleet
	nodes map[string]*berthv1.Node
	rules Rules
	now   time.Time
	// holders is filled for a node when it is first needed.
	holders map[string][]scheduler.Holder
	undo    []func()
	// explanations is how many more casualties get an explanation.
	explanations int
	memory       measuredMemory
}

// explainedNodes limits the nodes that all explanations of a Cluster visit together.
const explainedNodes = 500_000

// NewCluster returns a Cluster that modifies fleet and nodes, which holds the fleet's nodes by ID.
func NewCluster(fleet *scheduler.Fleet, nodes map[string]*berthv1.Node, rules Rules, now time.Time) *Cluster {
	c := &Cluster{fleet: fleet, nodes: nodes, rules: rules, now: now, holders: map[string][]scheduler.Holder{}}
	c.explanations = max(maxExplained, explainedNodes/max(len(nodes), 1))
	return c
}

// Mark returns a function that undoes all later changes.
func (c *Cluster) Mark() (rollback func()) {
	n := len(c.undo)
	return func() {
		for len(c.undo) > n {
			last := len(c.undo) - 1
			c.undo[last]()
			c.undo[last], c.undo = nil, c.undo[:last]
		}
	}
}

// OnUndo adds the undoing of a change that the caller has made to its Rules.
func (c *Cluster) OnUndo(undo func()) { c.undo = append(c.undo, undo) }

// SetNode adds a node, or replaces one that has the same hardware.
func (c *Cluster) SetNode(n *berthv1.Node) {
	id := n.GetId()
	set := func(n *berthv1.Node) {
		if n == nil {
			delete(c.nodes, id)
			c.fleet.RemoveNode(id)
			return
		}
		c.nodes[id] = n
		_, _ = c.fleet.UpsertNode(n) // a node with an invalid inventory accepts nothing
	}
	old := c.nodes[id]
	set(n)
	c.OnUndo(func() { set(old) })
}

// Nodes returns all nodes by ID.
func (c *Cluster) Nodes() []*berthv1.Node {
	return slices.SortedFunc(maps.Values(c.nodes), func(a, b *berthv1.Node) int { return cmp.Compare(a.GetId(), b.GetId()) })
}

// Hosts returns the ready nodes by ID, without bare-metal machines.
func (c *Cluster) Hosts() []*berthv1.Node {
	return slices.DeleteFunc(c.Nodes(), func(n *berthv1.Node) bool { return n.GetStatus() != berthv1.Node_ready || n.IsMachine() })
}

// Allocs returns the allocations that hold grants on reachable nodes.
func (c *Cluster) Allocs() (all []*berthv1.Alloc) {
	for _, n := range c.Nodes() {
		if c.silent(n.GetId()) {
			continue
		}
		for _, h := range c.holdersOn(n.GetId()) {
			all = append(all, h.Alloc)
		}
	}
	return all
}

func (c *Cluster) silent(nodeID string) bool {
	status := c.nodes[nodeID].GetStatus()
	return status == berthv1.Node_down || status == berthv1.Node_disconnected
}

func (c *Cluster) holdersOn(nodeID string) []scheduler.Holder {
	holders, ok := c.holders[nodeID]
	if !ok {
		for _, a := range c.rules.Allocs(nodeID) {
			holders = append(holders, c.rules.Holder(a))
		}
		c.holders[nodeID] = holders
	}
	return holders
}

// active returns the allocations on some nodes that need successors.
func (c *Cluster) active(nodeIDs []string) (list []*berthv1.Alloc) {
	for _, id := range nodeIDs {
		for _, h := range c.holdersOn(id) {
			if Active(h.Alloc) {
				list = append(list, h.Alloc)
			}
		}
	}
	return list
}

func (c *Cluster) position(a *berthv1.Alloc) int {
	return slices.IndexFunc(c.holdersOn(a.GetNodeId()), func(h scheduler.Holder) bool { return h.Alloc.GetId() == a.GetId() })
}

// Current returns the present state of an allocation, or nil if it holds no grant or a is nil.
func (c *Cluster) Current(a *berthv1.Alloc) *berthv1.Alloc {
	if i := c.position(a); i >= 0 {
		return c.holders[a.GetNodeId()][i].Alloc
	}
	return nil
}

// Exit releases the grant of an allocation, if it still has one.
func (c *Cluster) Exit(a *berthv1.Alloc) {
	if a = c.Current(a); a != nil {
		c.change(a, nil)
	}
}

// change changes an allocation. before must be current or nil, and after is nil for an exit.
func (c *Cluster) change(before, after *berthv1.Alloc) {
	c.fleet.ChangeAlloc(before, after)
	c.record(before, after)
}

// record is like change for a change that the fleet already has.
func (c *Cluster) record(before, after *berthv1.Alloc) {
	c.index(before, after)
	c.OnUndo(func() {
		c.fleet.ChangeAlloc(after, before)
		c.index(after, before)
	})
}

func (c *Cluster) index(before, after *berthv1.Alloc) {
	node := cmp.Or(before, after).GetNodeId()
	switch holders := c.holdersOn(node); {
	case before == nil:
		c.holders[node] = append(holders, c.rules.Holder(after))
	case after == nil:
		i := c.position(before)
		c.holders[node] = slices.Delete(holders, i, i+1)
	default:
		holders[c.position(before)] = c.rules.Holder(after)
	}
	c.rules.Changed(before, after)
}
