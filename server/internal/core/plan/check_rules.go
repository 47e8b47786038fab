package plan

import (
	"cmp"
	"math"
	"slices"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/fleet/outage"
)

// checkRules implements simulator.Rules for a view, or for the state of a loop.
type checkRules struct {
	*restarter
	occupancy *occupancy
	limits    limitsCache
	// lowest is a lower bound of the priorities of all holders. A job at or below it searches for no victims.
	lowest uint32
	// agents and down count the stored nodes with an agent, and those of them that are down.
	agents, down int
	// gained is the change in each group's number of running instances.
	gained map[scheduler.GroupKey]int
}

func newCheckRules(r *restarter, occupancy *occupancy) *checkRules {
	view := r.state.View
	c := &checkRules{
		restarter: r, occupancy: occupancy, limits: limitsCache{},
		lowest: math.MaxUint32, gained: map[scheduler.GroupKey]int{},
	}
	r.preempts = func(spec *berthv1.Job) bool { return spec.GetPriority() > c.lowest && c.limits.preempts(view, spec) }
	for spec := range view.Jobs("", "") {
		c.notePriority(spec)
	}
	for ns := range view.Namespaces() {
		if ns.GetBorrow() {
			c.lowest = 0
		}
	}
	for _, n := range r.state.nodes {
		if !n.IsMachine() {
			c.agents++
		}
		if n.GetStatus() == berthv1.Node_down {
			c.down++
		}
	}
	return c
}

func (c *checkRules) notePriority(spec *berthv1.Job) {
	if spec.GetStatus() == berthv1.Job_dead {
		return
	}
	if c.lowest = min(c.lowest, spec.GetPriority()); slices.ContainsFunc(spec.GetGroups(), yields) {
		c.lowest = 0
	}
}

// yields reports whether a group may have instances that rank below their job's priority.
func yields(g *berthv1.Group) bool { return g.GetBestEffort() || g.GetScaling().GetStandby() > 0 }

// Allocs implements simulator.Rules.
func (c *checkRules) Allocs(nodeID string) (allocs []*berthv1.Alloc) {
	for row := range c.state.View.AllocRowsByNode(nodeID) {
		if row.HoldsGrant() {
			a := row.Alloc()
			allocs = append(allocs, c.occupancy.resizing[a.GetId()].resized(a))
		}
	}
	return append(allocs, c.occupancy.earmarks[nodeID]...)
}

// Holder implements simulator.Rules.
func (c *checkRules) Holder(a *berthv1.Alloc) scheduler.Holder {
	return c.occupancy.holderIn(c.state.Job(a.GetNamespace(), a.GetJob()), a)
}

// Gang implements simulator.Rules.
func (c *checkRules) Gang(member *berthv1.Alloc) []*berthv1.Alloc {
	spec := c.state.Job(member.GetNamespace(), member.GetJob())
	return slices.DeleteFunc(sortedAllocs(c.state.instances(spec)), func(a *berthv1.Alloc) bool {
		return !spec.GetGang() && a.GetGroup() != member.GetGroup()
	})
}

// Disruptions implements simulator.Rules.
func (c *checkRules) Disruptions(key scheduler.GroupKey) int {
	if spec := c.state.jobs[jobKey{key.Namespace, key.Job}]; spec != nil { // its rollout has finished
		g := spec.GroupNamed(key.Group)
		return scheduler.MaxUnavailable(g, scheduler.GroupCount(g))
	}
	return max(0, c.occupancy.budget(key)+min(0, c.gained[key]))
}

// Changed implements simulator.Rules.
func (c *checkRules) Changed(before, after *berthv1.Alloc) {
	c.state.change(before, after)
	running := func(a *berthv1.Alloc) int {
		if a != nil && a.Wanted() && a.GetStatus() == berthv1.Alloc_running {
			return 1
		}
		return 0
	}
	a := cmp.Or(before, after)
	key := scheduler.GroupKey{Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup()}
	if c.gained[key] += running(after) - running(before); c.gained[key] == 0 {
		delete(c.gained, key)
	}
}

// Pace implements simulator.Rules.
func (c *checkRules) Pace(failed []string) bool {
	if c.turn = nil; !outage.IsMass(len(failed)+c.down, c.agents-c.down) && len(failed) < 2 { // spares a single host a visit to all nodes
		return false
	}
	var pacer outage.Pacer
	for _, n := range c.state.nodes {
		pacer.Track(nil, n)
	}
	if pacer.Update(c.now); pacer.Active() {
		turns := pacer.Turns()
		c.turn = func(node string) reconcile.Turn { return reconcile.Turn{At: turns[node]} }
	}
	return pacer.Active()
}

// Successors implements simulator.Rules.
func (c *checkRules) Successors(allocs []*berthv1.Alloc) (requests []*simulator.Request, casualties []simulator.Casualty) {
	for _, d := range c.inRestartOrder(allocs) {
		if !c.visit(d.spec) {
			continue
		}
		asked, refused := c.successors(d)
		requests, casualties = append(requests, asked...), append(casualties, refused...)
	}
	return requests, casualties
}
