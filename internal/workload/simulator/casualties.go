package simulator

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// maxExplained limits the explanations in one Outcome.
const maxExplained = 16

// outcome completes a recovery. The requests without a node become casualties.
func (r *recovery) outcome() *Outcome {
	explained := 0
	for _, q := range r.unplaced {
		if len(q.rest()) == 0 {
			continue
		}
		if q.Expected && explained < maxExplained && r.explanations > 0 {
			explained++
			r.explanations--
			r.place(q, true)
		}
		r.giveUp(q)
	}
	slices.SortStableFunc(r.out.Casualties, func(a, b Casualty) int { return cmp.Compare(b.Priority, a.Priority) })
	r.out.Restarts = slices.DeleteFunc(r.out.Restarts, func(x Restart) bool {
		_, evicted := r.preemptors[x.Alloc.GetId()]
		return evicted
	})
	return new(r.out)
}

// giveUp records the remaining instances of a request as casualties.
func (r *recovery) giveUp(q *Request) {
	if len(q.rest()) == 0 {
		return
	}
	cause, detail, asks := NoCapacity, "no other node has enough free capacity", q.asks(false)
	switch {
	case q.failure.OverQuota:
		cause, detail = OverQuota, "the project's quota is used up"
	case !r.matches(asks):
		cause, detail = NoMatch, "no other node meets its requirements"
	}
	if obstacle := mainObstacle(q.failure.Explanation); obstacle != "" {
		detail += " (" + obstacle + ")"
	}
	if x := q.failure.Explanation; x != nil && r.silent(q.Instances[0].Previous.GetNodeId()) {
		x.Remedies = nil // they would advise bringing the failed node back
	}
	for _, i := range q.rest() {
		c := Casualty{
			Alloc: cmp.Or(r.origin(i.Previous), i.Next), Cause: cause, Expected: q.Expected, Detail: detail,
			Explanation: q.failure.Explanation, PreemptedBy: r.preemptors[i.Previous.GetId()], Priority: q.Priority, asks: asks,
		}
		if c.PreemptedBy != "" {
			c.Cause, c.Detail = Preempted, "work of higher priority preempts it, and "+detail
		}
		r.out.Casualties = append(r.out.Casualties, c)
	}
}

// matches reports whether asks would fit without the work of other jobs.
func (c *Cluster) matches(asks []*scheduler.Ask) bool {
	return c.fleet.Admits(asks[0]) && c.fleet.CanEverFit(asks)
}

// blameDrains corrects the cause of the casualties of a failure that drained nodes could run. A pool that is drained to
// one host has lost its margin, whereas a job that is pinned to a host never had one.
func (c *Cluster) blameDrains(o *Outcome, failed []string) {
	unmatched := func(x Casualty) bool { return x.Cause == NoMatch && x.Expected }
	if !slices.ContainsFunc(o.Casualties, unmatched) {
		return
	}
	var drained []*berthv1.Node
	for _, n := range c.nodes {
		if n.GetDrain() != nil && !n.IsMachine() && !slices.Contains(failed, n.GetId()) {
			drained = append(drained, n)
		}
	}
	if len(drained) == 0 {
		return
	}
	defer c.Mark()()
	for _, n := range drained { // the order is irrelevant
		n = proto.CloneOf(n)
		n.Status, n.Eligibility, n.Drain = berthv1.Node_ready, berthv1.Node_eligible, nil
		c.SetNode(n)
	}
	for i, x := range o.Casualties {
		if unmatched(x) && c.matches(x.asks) {
			o.Casualties[i].Cause, o.Casualties[i].Detail = NoCapacity, "the other nodes that could run it are drained"
		}
	}
}

// mainObstacle returns the check that the closest node fails, or else the one that rejects the most nodes, or "".
// It ignores the nodes that are down, draining or in another pool, and checks that name other jobs.
func mainObstacle(e *berthv1.Explanation) (obstacle string) {
	var lacking []*berthv1.Shortfall
	if nearest := e.GetNearest(); len(nearest) > 0 {
		lacking = nearest[0].GetShortfalls()
	}
	for _, f := range e.GetFailed() {
		if slices.Contains([]string{"status", "eligibility", "pool"}, f.GetCheck()) || f.GetDetailMention() != nil {
			continue
		}
		if slices.ContainsFunc(lacking, func(s *berthv1.Shortfall) bool { return s.GetResource() == f.GetCheck() }) {
			return f.GetDetail()
		}
		obstacle = cmp.Or(obstacle, f.GetDetail())
	}
	return obstacle
}
