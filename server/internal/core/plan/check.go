package plan

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// Check predicts what failures, drains and changes would do to the work in a view. It has a private
// fleet, and does not involve the loop. Every question except Apply is undone. A Check is not safe for
// concurrent use.
type Check struct {
	rules   *checkRules
	cluster *simulator.Cluster
	// added counts the nodes that were copied.
	added int
}

// NewCheck returns a Check. Its cost grows with the number of nodes and allocations.
func NewCheck(view *state.View, now time.Time) *Check {
	nodes := make(map[string]*berthv1.Node, view.NodeCount())
	for n := range view.Nodes("") {
		nodes[n.GetId()] = n
	}
	rules := newCheckRules(newRestarter(newOverlay(view, nodes), fleetOf(view, now), now), newOccupancy(func() *state.View { return view }))
	return &Check{rules: rules, cluster: simulator.NewCluster(rules.fleet, nodes, rules, now)}
}

// Measure makes the Check consider what overcommitted VMs use, and what their nodes can spare. It returns c, and must precede
// all other calls. measured may be nil.
func (c *Check) Measure(measured *telemetry.Store) *Check {
	if now := time.Now(); measured != nil {
		c.cluster.Measure(func(nodeID string) *berthv1.NodeMemory { return measured.Memory(nodeID, now) })
	}
	return c
}

// Recover restarts the work of nodes that have just failed, as the servers are about to. It returns c, and must precede all
// calls but Measure. Without preempt, work that needs victims still waits, so that Hypothesis.Waiting shows its need.
func (c *Check) Recover(preempt bool) *Check {
	preempts := c.rules.preempts
	c.rules.preempts = func(spec *berthv1.Job) bool { return preempt && preempts(spec) }
	c.cluster.Recover()
	c.rules.preempts = preempts
	return c
}

// Mark returns a function that undoes all later calls of Apply.
func (c *Check) Mark() (rollback func()) { return c.cluster.Mark() }

// Hosts returns the ready nodes by ID, without bare-metal machines.
func (c *Check) Hosts() []*berthv1.Node { return c.cluster.Hosts() }

// Nodes returns all nodes by ID.
func (c *Check) Nodes() []*berthv1.Node { return c.cluster.Nodes() }

// Allocs returns the allocations that hold grants on reachable nodes.
func (c *Check) Allocs() []*berthv1.Alloc { return c.cluster.Allocs() }

func (c *Check) known(nodeIDs ...string) error {
	for _, id := range nodeIDs {
		if c.rules.state.Node(id) == nil {
			return problem.New(problem.NotFound, "node_id", "node %q not found", id)
		}
	}
	return nil
}

// Fail returns what happens if nodes fail at the same time.
func (c *Check) Fail(ctx context.Context, nodeIDs ...string) (*simulator.Outcome, error) {
	if err := c.known(nodeIDs...); err != nil {
		return nil, err
	}
	return c.cluster.Try(ctx, nodeIDs...)
}

// FailEach returns the result of Fail for each set of nodes.
func (c *Check) FailEach(ctx context.Context, sets [][]string) (outcomes []*simulator.Outcome, err error) {
	outcomes = make([]*simulator.Outcome, len(sets))
	for i, set := range sets {
		if outcomes[i], err = c.Fail(ctx, set...); err != nil {
			return nil, err
		}
	}
	return outcomes, ctx.Err()
}

// Drain returns what happens if nodes are drained at the same time.
func (c *Check) Drain(ctx context.Context, nodeIDs ...string) (*simulator.Outcome, error) {
	defer c.Mark()()
	return c.Apply(ctx, Hypothesis{Drain: nodeIDs})
}

// Worsens returns the hosts whose loss a change makes worse. Unless all is set, it tests only the
// riskiest hosts of a large cluster.
func (c *Check) Worsens(ctx context.Context, h Hypothesis, all bool) (*simulator.Regression, error) {
	return c.cluster.Worsens(ctx, all, func() (*simulator.Outcome, error) { return c.Apply(ctx, h) })
}

// Headroom counts the copies of a job that fit. The copies have no volumes or persistent disks, and restart anywhere.
func (c *Check) Headroom(ctx context.Context, spec *berthv1.Job) (simulator.Headroom, error) {
	spec = proto.CloneOf(spec)
	for _, g := range spec.GetGroups() {
		g.Volumes, g.Stateful, g.OnDisconnect, g.TimeShare, g.Ephemeral = nil, nil, nil, nil, true
		if _, err := c.compile(spec, g); err != nil {
			return simulator.Headroom{}, err
		}
	}
	var copies []*berthv1.Job
	return c.cluster.Headroom(ctx, spec.GetNodePool(), func(i int) []*simulator.Request {
		if i == len(copies) {
			copies = append(copies, proto.CloneOf(spec))
			copies[i].Name = fmt.Sprintf("%s#%d", spec.GetName(), i) // no stored job has such a name
		}
		c.setJob(copies[i])
		var asks []reconcile.Ask
		for _, g := range copies[i].GetGroups() {
			asks = append(asks, c.wanted(copies[i], g)...)
		}
		var s submission
		s.add(c.rules.restarter, copies[i], asks)
		return s.requests
	})
}

func (c *Check) compile(spec *berthv1.Job, g *berthv1.Group) (*scheduler.Group, error) {
	compiled, err := compileGroup(c.rules.state.View, spec, g, false)
	if err != nil {
		return nil, problem.New(problem.Invalid, "job", "job %q: %w", spec.GetName(), err)
	}
	return compiled, nil
}
