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
	slowed, allocs := c.rules.Pace(nodeIDs), c.active(nodeIDs)
	for _, a := range allocs {
		c.change(a, withState(a, berthv1.Alloc_run, berthv1.Alloc_unknown))
	}
	requests, casualties := c.rules.Successors(allocs)
	o, err := c.Place(ctx, requests, casualties)
	if err != nil {
		return nil, err
	}
	o.Slowed = slowed
	return o, nil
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

// Place places requests as the servers do after a failure. First each gets the free capacity that it
// fits in, in order. The others then preempt when they are due. The outcome includes the casualties given.
func (c *Cluster) Place(ctx context.Context, requests []*Request, casualties []Casualty) (*Outcome, error) {
	r := &recovery{Cluster: c, origins: map[string]*berthv1.Alloc{}, preemptors: map[string]string{}, casualties: casualties}
	defer r.releaseClaims()
	for _, q := range requests {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if r.started(q, q.Earmark(c.fleet)); len(q.rest()) > 0 || q.Whole {
			r.pending = append(r.pending, &waiter{Request: q})
		}
	}
	for _, at := range timeline(requests, len(r.pending) > 0) {
		r.advance(at, requests)
		r.settle(ctx)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	o := r.outcome()
	c.checkMemory(o)
	return o, nil
}

// timeline returns the times at which the servers act on requests, or none unless some are pending.
func timeline(requests []*Request, pending bool) (times []time.Duration) {
	if !pending {
		return nil
	}
	for _, q := range requests {
		times = append(times, q.Asked, q.Due, min(q.Lost, MaxWait))
	}
	slices.Sort(times)
	return slices.Compact(times)
}
