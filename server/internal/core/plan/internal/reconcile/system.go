package reconcile

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// reconcileSystem reconciles a group that runs one instance on every feasible node. An instance on a node
// that is no longer feasible stays until it exits.
func (r *reconciler) reconcileSystem(g *group) {
	r.size(g)
	covered := make(map[string]bool, len(g.nodes))
	kept := g.live[:0:0]
	for _, a := range g.live {
		if covered[a.GetNodeId()] {
			r.stop(g, a, reasonDuplicate)
			continue
		}
		covered[a.GetNodeId()] = true
		kept = append(kept, a)
	}
	for _, a := range g.unreachable {
		r.awaitNode(g, a, r.waitFor(g, a).lostAt) // an unreachable node needs no replacement
	}
	for i := len(g.exited) - 1; i >= 0; i-- {
		a := g.exited[i]
		if _, ok := r.position(g, a); !ok || covered[a.GetNodeId()] || r.outdated(g, a) {
			continue
		}
		covered[a.GetNodeId()] = true
		switch verdict, at := r.reschedule(g, a); verdict {
		case verdictExhausted:
			r.failed++
			g.missing++
		case verdictDelayed:
			r.waiting++
			g.missing++
			r.wake(at)
		case verdictDue:
			r.ask(g, Ask{Node: a.GetNodeId(), Previous: a, Reschedules: r.rescheduleHistory(g, a)})
		}
	}
	for _, id := range g.nodes {
		if !covered[id] {
			r.ask(g, Ask{Node: id})
		}
	}
	r.updateSystem(g, r.drainSystem(g, kept))
}

// updateSystem brings instances to the job's version, using the update strategy if there is one.
// Instances on nodes that accept no new allocations are left unchanged.
func (r *reconciler) updateSystem(g *group, live []*berthv1.Alloc) {
	first := len(r.result.Asks)
	if g.rollout != nil {
		instances := extract(&live, func(a *berthv1.Alloc) bool { _, ok := r.position(g, a); return ok })
		r.live += len(live)
		r.roll(g, instances, len(g.nodes))
	} else {
		r.update(g, live, len(g.nodes))
	}
	for i := range r.result.Asks[first:] {
		ask := &r.result.Asks[first+i]
		ask.Node = ask.Previous.GetNodeId()
	}
}

// size returns the number of instances that a group should have.
func (r *reconciler) size(g *group) int {
	if !r.perNode() {
		return scheduler.GroupCount(g.spec) + g.standby
	}
	if g.positions == nil {
		g.nodes = r.Feasible(g.spec)
		g.positions = make(map[string]int, len(g.nodes))
		for i, id := range g.nodes {
			g.positions[id] = i
		}
	}
	return len(g.nodes)
}

// position returns an instance's position in its group, from 0, or false if it has none.
func (r *reconciler) position(g *group, a *berthv1.Alloc) (int, bool) {
	if r.perNode() {
		position, ok := g.positions[a.GetNodeId()]
		return position, ok
	}
	return int(a.GetIndex()), int64(a.GetIndex()) < int64(r.size(g))
}
