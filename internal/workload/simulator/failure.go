package simulator

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Fail marks known nodes as down at the same time, and restarts their work. The only error is that of ctx.
func (c *Cluster) Fail(ctx context.Context, nodeIDs []string) (*Outcome, error) {
	nodeIDs = slices.DeleteFunc(distinct(nodeIDs), c.silent)
	c.markDown(nodeIDs, c.now)
	slowed := c.rules.Pace(nodeIDs)
	o, err := c.Restart(ctx, c.active(nodeIDs))
	if err != nil {
		return nil, err
	}
	o.Slowed = slowed
	c.blameDrains(o, nodeIDs)
	return o, nil
}

// Recover restarts the work of the nodes that have gone silent within MaxWait. The servers have set capacity aside for
// it, which their stored state does not show.
func (c *Cluster) Recover() {
	var ids []string
	for id, n := range c.nodes {
		if c.silent(id) && c.now.Sub(n.GetStatusTime().AsTime()) <= MaxWait {
			ids = append(ids, id)
		}
	}
	if allocs := c.active(distinct(ids)); len(allocs) > 0 {
		defer c.Silence()()
		_, _ = c.Restart(context.Background(), allocs) // only a context can fail it
	}
}

// Restart places the successors of active allocations on silent nodes.
func (c *Cluster) Restart(ctx context.Context, allocs []*berthv1.Alloc) (*Outcome, error) {
	for _, a := range allocs {
		a = c.Current(a)
		c.change(a, withState(a, berthv1.Alloc_run, berthv1.Alloc_unknown))
	}
	requests, casualties := c.rules.Successors(allocs)
	return c.Place(ctx, requests, casualties)
}

// Remove is like Fail, and then treats the failure as long past.
func (c *Cluster) Remove(ctx context.Context, nodeIDs []string) (*Outcome, error) {
	o, err := c.Fail(ctx, nodeIDs)
	nodeIDs = distinct(nodeIDs)
	c.markDown(nodeIDs, c.now.Add(-MaxWait))
	for _, a := range c.active(nodeIDs) {
		c.change(a, lost(a))
	}
	return o, err
}

func (c *Cluster) markDown(nodeIDs []string, at time.Time) {
	for _, id := range nodeIDs {
		n := proto.CloneOf(c.nodes[id])
		n.Status, n.StatusTime = berthv1.Node_down, timestamppb.New(at)
		c.SetNode(n)
	}
}

// Drain drains known nodes at the same time. An instance that cannot move stays on its node.
func (c *Cluster) Drain(ctx context.Context, nodeIDs []string) (*Outcome, error) {
	nodeIDs = slices.DeleteFunc(distinct(nodeIDs), c.silent)
	for _, id := range nodeIDs {
		n := proto.CloneOf(c.nodes[id])
		n.Eligibility, n.Drain = berthv1.Node_ineligible, &berthv1.Drain{}
		c.SetNode(n)
	}
	requests, casualties := c.rules.Successors(c.active(nodeIDs))
	leaving := map[string]bool{}
	for _, q := range requests {
		for _, i := range q.Instances {
			leaving[i.Previous.GetId()] = true
			c.Exit(i.Previous)
		}
	}
	o, err := c.Place(ctx, requests, casualties)
	if err != nil {
		return nil, err
	}
	for _, q := range requests {
		for _, i := range q.Instances[:q.placed] {
			if i.Stays != "" && c.Current(i.Next) != nil {
				c.Exit(i.Next)
				o.Restarts = slices.DeleteFunc(o.Restarts, func(r Restart) bool { return r.Alloc == i.Next })
				o.Casualties = append(o.Casualties, Casualty{Alloc: i.Previous, Cause: Policy, Expected: q.Expected, Detail: i.Stays, Priority: q.Priority})
			}
		}
	}
	for _, x := range o.Casualties {
		if leaving[x.Alloc.GetId()] {
			delete(leaving, x.Alloc.GetId())
			c.change(nil, x.Alloc)
		}
	}
	return o, nil
}

func distinct(ids []string) []string { return slices.Compact(slices.Sorted(slices.Values(ids))) }
