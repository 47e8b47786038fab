package plan

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/state"
)

// defaultMoves is the default limit on the moves in a plan.
const defaultMoves = 1000

// Rebalance returns moves that would free whole nodes. It works on a private fleet and changes
// nothing.
func Rebalance(view *state.View, q *berthv1.PlanRebalanceRequest, now time.Time) *berthv1.RebalancePlan {
	limit := int(q.GetMaxMoves())
	if limit == 0 {
		limit = defaultMoves
	}
	m := movers{view: view, occupancy: newOccupancy(func() *state.View { return view }), groups: map[scheduler.GroupKey]*mover{}}
	return scheduler.Rebalance(fleetOf(view, now), m.on, q.GetNodePool(), limit)
}

// movers decides which allocations of a view can be moved.
type movers struct {
	view      *state.View
	occupancy *occupancy
	groups    map[scheduler.GroupKey]*mover
}

// mover is a compiled group, with the reason if its instances cannot be moved.
type mover struct {
	group        *scheduler.Group
	pinnedReason string
}

func (m *movers) on(node string) (list []scheduler.Mover) {
	for a := range m.view.AllocsByNode(node) {
		if !a.HoldsGrant() {
			continue
		}
		list = append(list, m.mover(a))
	}
	return list
}

func (m *movers) mover(a *berthv1.Alloc) scheduler.Mover {
	of := m.of(a)
	mover := scheduler.Mover{Alloc: a, Group: of.group, Stays: of.pinnedReason}
	switch {
	case mover.Stays != "":
	case !a.Wanted() || a.GetStatus() != berthv1.Alloc_running:
		mover.Stays = "one of its allocations is not running"
	case a.GetJobVersion() != m.view.Job(a.GetNamespace(), a.GetJob()).GetVersion():
		mover.Stays = "a job on it is being rolled out"
	}
	return mover
}

func (m *movers) of(a *berthv1.Alloc) *mover {
	key := scheduler.GroupKey{Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup()}
	if known := m.groups[key]; known != nil {
		return known
	}
	job := m.view.Job(key.Namespace, key.Job)
	g := job.GroupNamed(key.Group)
	found := &mover{}
	m.groups[key] = found
	switch t := job.GetType(); {
	case g == nil || job.GetStopped():
		found.pinnedReason = "one of its allocations is stopping"
	case t == berthv1.Job_system || t == berthv1.Job_sysbatch:
		found.pinnedReason = "a system job runs on it"
	case t == berthv1.Job_batch:
		found.pinnedReason = "a batch job runs on it, and would restart"
	case g.GetStateful() != nil:
		found.pinnedReason = "a stateful instance runs on it"
	case len(g.GetVolumes()) > 0:
		found.pinnedReason = "an allocation uses one of its volumes"
	case g.GetWholeNode():
		found.pinnedReason = "a job has the whole node"
	case job.GetGang() || g.GetGang():
		found.pinnedReason = "a gang runs on it"
	case m.occupancy.budget(key) < 1:
		found.pinnedReason = "a disruption budget protects one of its allocations"
	}
	if g == nil {
		return found
	}
	var err error
	if found.group, err = scheduler.Compile(job, g); err != nil && found.pinnedReason == "" {
		found.pinnedReason = "a job on it has an invalid spec"
	}
	return found
}
