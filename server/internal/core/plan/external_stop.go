package plan

import (
	"fmt"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/scheduler/topology"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// applyStops processes the plan's stops. An allocation may be stopped if the job replaces it anyway, or
// if it has a lower priority.
func (c *planExecutor) applyStops(b *batch) {
	for _, id := range c.r.plan.Stops {
		result := &berthv1.StopResult{AllocId: id}
		c.out.Stops = append(c.out.Stops, result)
		a := c.l.view.Alloc(id)
		switch {
		case a == nil || a.Ended() || slices.Contains(c.r.plan.Stops[:len(c.out.Stops)-1], id):
			result.Conflict = conflict(berthv1.PlanConflict_not_wanted, problem.Conflict, "stops", "allocation %q has exited, does not exist or is listed twice", id)
		case !a.Wanted(): // already stopping
		case c.breaksGang(a):
			result.Conflict = conflict(berthv1.PlanConflict_together, problem.Conflict, "stops",
				"%s belongs to a gang: stop all of its allocations or none", a.Name())
		case c.o.replaces(id):
			b.addChange(c.j, &berthv1.AllocChange{AllocId: id, Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reconcile.UpdatedReason(c.o.spec)})
		default:
			if result.Conflict = c.checkPreemptible(a); result.Conflict == nil {
				by := c.j.key.namespace + "/" + c.j.key.name + "/" + c.forGroup
				b.addChange(c.j, &berthv1.AllocChange{AllocId: id, Desired: berthv1.Alloc_evict.Enum(), PreemptedBy: by,
					DesiredReason: fmt.Sprintf(reasonPreempted+", at the request of scheduler %s", by, c.o.spec.GetPriority(), c.r.plan.Scheduler)})
			}
		}
	}
}

// breaksGang reports whether the plan stops only part of an allocation's gang.
func (c *planExecutor) breaksGang(a *berthv1.Alloc) bool {
	if c.l.occupancy.holder(a).Gang == "" {
		return false
	}
	job := c.l.view.Job(a.GetNamespace(), a.GetJob())
	for row := range c.l.view.AllocRowsByJob(a.GetNamespace(), a.GetJob()) {
		ofGang := job.GetGang() || row.Group() == a.GetGroup()
		if ofGang && row.Wanted() && !row.Terminal() && !slices.Contains(c.r.plan.Stops, row.ID().String()) {
			return true
		}
	}
	return false
}

// replaces reports whether an offered instance replaces the allocation.
func (o *jobOffer) replaces(id string) bool {
	for _, set := range o.asks {
		for _, a := range set.asks {
			if a.Replaces && a.Previous.GetId() == id {
				return true
			}
		}
	}
	return false
}

// checkPreemptible returns why the job may not preempt an allocation, or nil.
func (c *planExecutor) checkPreemptible(a *berthv1.Alloc) *berthv1.PlanConflict {
	victim, spec := c.l.occupancy.holder(a), c.o.spec
	refuse := func(format string, args ...any) *berthv1.PlanConflict {
		return conflict(berthv1.PlanConflict_not_preemptable, problem.Conflict, "stops", format, args...)
	}
	switch {
	case spec.Preempt != nil && !spec.GetPreempt():
		return refuse("job %q sets preempt = false", spec.GetName())
	case c.l.view.SchedulerConfig().GetNoPreemption():
		return refuse("preemption is disabled in the scheduler configuration")
	case !c.l.preempts(spec):
		return refuse("the limits of namespace %q set preempt = false", spec.GetNamespace())
	case c.l.paused:
		return conflict(berthv1.PlanConflict_paused, problem.Conflict, "stops", "the scheduler is paused")
	case victim.Ending: // another job's stop is in flight
		return nil
	case victim.Priority >= spec.GetPriority():
		return refuse("%s has priority %d, and only a higher priority can preempt it", a.Name(), victim.Priority)
	case victim.Fixed:
		return refuse("the disruption budget of %s allows no disruption", a.Name())
	case victim.Bounded && victim.Up && c.l.occupancy.budget(scheduler.GroupKey{Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup()}) <= 0:
		return refuse("%s has exhausted its disruption budget", a.Name())
	}
	return nil
}

// parsedGrant is a parsed assignment.
type parsedGrant struct{ grant topology.Grant }

func (g *parsedGrant) parse(a *berthv1.Assignment) error { return scheduler.GrantInto(&g.grant, a) }

// overlaps reports whether two grants conflict on a CPU, device, port or volume, and whether they
// share a NUMA cell.
func (g *parsedGrant) overlaps(o *parsedGrant) (conflicts, sharesCell bool) {
	for i := range g.grant.Cells {
		for k := range o.grant.Cells {
			if a, b := &g.grant.Cells[i], &o.grant.Cells[k]; a.Cell == b.Cell {
				sharesCell = true
				conflicts = conflicts || a.CPUs.Overlaps(b.CPUs)
			}
		}
	}
	for _, d := range g.grant.Devices {
		conflicts = conflicts || slices.ContainsFunc(o.grant.Devices, func(x topology.DeviceGrant) bool { return x.ID == d.ID })
	}
	for _, p := range g.grant.AllPorts() {
		conflicts = conflicts || slices.ContainsFunc(o.grant.AllPorts(), p.Conflicts)
	}
	for _, v := range g.grant.Volumes {
		conflicts = conflicts || slices.ContainsFunc(o.grant.Volumes, v.Conflicts)
	}
	return conflicts, sharesCell
}
