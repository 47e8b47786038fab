package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxAddedNodes limits the nodes that one Check adds.
const maxAddedNodes = 100_000

// Hypothesis is a change to a cluster. Its parts are applied in the order of its fields.
type Hypothesis struct {
	// Wake lists nodes that become ready and eligible.
	Wake []string
	Add  []NewNodes
	// Remove lists nodes that fail permanently, and Drain nodes that are drained.
	Remove, Drain []string
	// Volumes are added for the sake of Jobs.
	Volumes []*berthv1.Volume
	// Jobs are canonical specs. Each is added, or replaces the stored version as if its rollout had finished.
	Jobs []*berthv1.Job
	// Start lists the allocations of stopped VMs that start.
	Start []string
	// Waiting places the instances that wait for capacity, without preemption.
	Waiting bool
}

// NewNodes are Count copies of the node with the ID Like, or else Node.
type NewNodes struct {
	Like  string
	Count int
	Node  *berthv1.Node
}

// Apply changes the cluster for all later questions, and returns what the change does. After an error, nothing has changed.
func (c *Check) Apply(ctx context.Context, h Hypothesis) (*simulator.Outcome, error) {
	rollback, all := c.Mark(), &simulator.Outcome{}
	steps := []func(context.Context, *Hypothesis) (*simulator.Outcome, error){c.addNodes, c.removeNodes, c.drainNodes, c.submitJobs, c.placeWaiting}
	for _, step := range steps {
		o, err := step(ctx, &h)
		if err != nil {
			rollback()
			return nil, err
		}
		all.Restarts, all.Casualties = append(all.Restarts, o.Restarts...), append(all.Casualties, o.Casualties...)
		all.Exits, all.Slowed = append(all.Exits, o.Exits...), all.Slowed || o.Slowed
	}
	slices.SortStableFunc(all.Casualties, func(a, b simulator.Casualty) int { return cmp.Compare(b.Priority, a.Priority) })
	return all, nil
}

func (c *Check) removeNodes(ctx context.Context, h *Hypothesis) (*simulator.Outcome, error) {
	if err := c.known(h.Remove...); err != nil {
		return nil, err
	}
	return c.cluster.Remove(ctx, h.Remove)
}

func (c *Check) drainNodes(ctx context.Context, h *Hypothesis) (*simulator.Outcome, error) {
	if err := c.known(h.Drain...); err != nil {
		return nil, err
	}
	return c.cluster.Drain(ctx, h.Drain)
}

// addNodes wakes and adds nodes, and places the system jobs on them.
func (c *Check) addNodes(ctx context.Context, h *Hypothesis) (*simulator.Outcome, error) {
	if err := c.known(h.Wake...); err != nil {
		return nil, err
	}
	var nodes []*berthv1.Node
	for _, id := range h.Wake {
		nodes = append(nodes, proto.CloneOf(c.rules.state.Node(id)))
	}
	for _, add := range h.Add {
		copies, err := c.newNodes(add)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, copies...)
	}
	if len(nodes) == 0 {
		return &simulator.Outcome{}, nil
	}
	fresh := map[string]bool{}
	for _, n := range nodes {
		n.Status, n.Eligibility, n.Drain, n.Hold = berthv1.Node_ready, berthv1.Node_eligible, nil, nil
		c.cluster.SetNode(n)
		fresh[n.GetId()] = true
	}
	return c.placeSystemJobs(ctx, fresh)
}

// newNodes returns nodes that the caller may modify.
func (c *Check) newNodes(add NewNodes) (nodes []*berthv1.Node, err error) {
	switch {
	case add.Node != nil && c.rules.state.Node(add.Node.GetId()) != nil:
		return nil, problem.New(problem.Exists, "node_id", "node %q already exists", add.Node.GetId())
	case add.Node != nil:
		return []*berthv1.Node{proto.CloneOf(add.Node)}, nil
	case add.Count < 0 || add.Count > maxAddedNodes-c.added:
		return nil, problem.New(problem.Invalid, "count", "cannot add %d nodes: the limit is %d", add.Count, maxAddedNodes)
	}
	if err := c.known(add.Like); err != nil {
		return nil, err
	}
	like, before := c.rules.state.Node(add.Like), c.added
	c.cluster.OnUndo(func() { c.added = before })
	for range add.Count {
		c.added++
		n := proto.CloneOf(like)
		n.Id, n.Name, n.Hardware = fmt.Sprintf("new-%06d", c.added), fmt.Sprintf("%s-new%d", like.GetName(), c.added), like.GetHardware()
		n.VolumeMib, n.Volumes = 0, slices.DeleteFunc(n.GetVolumes(), func(v *berthv1.Volume) bool { return v.GetType() != berthv1.VolumeHost })
		nodes = append(nodes, n)
	}
	return nodes, nil
}
