package plan

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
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
	m := movers{view: view, occupancy: newOccupancy(func() *state.View { return view }), groups: map[scheduler.GroupKey]*movableGroup{}}
	return scheduler.Rebalance(fleetOf(view, now), m.on, q.GetNodePool(), limit)
}

// movers decides which allocations of a view can be moved.
type movers struct {
	view      *state.View
	occupancy *occupancy
	groups    map[scheduler.GroupKey]*movableGroup
}

// movableGroup is a compiled group, with the reason if its instances cannot be moved.
type movableGroup struct {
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
	info := m.groupOf(a)
	mover := scheduler.Mover{Alloc: a, Group: info.group, Stays: info.pinnedReason}
	switch {
	case mover.Stays != "":
	case !a.Wanted() || a.GetStatus() != berthv1.Alloc_running || a.Dormant():
		mover.Stays = "an allocation on the node is not running"
	case a.GetJobVersion() != m.view.Job(a.GetNamespace(), a.GetJob()).GetVersion():
		mover.Stays = "a job on the node is being rolled out"
	}
	return mover
}

func (m *movers) groupOf(a *berthv1.Alloc) *movableGroup {
	key := scheduler.GroupKey{Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup()}
	if cached := m.groups[key]; cached != nil {
		return cached
	}
	job := m.view.Job(key.Namespace, key.Job)
	g := job.GroupNamed(key.Group)
	info := &movableGroup{}
	m.groups[key] = info
	switch t := job.GetType(); {
	case g == nil || job.GetStopped():
		info.pinnedReason = "an allocation on the node is stopping"
	case t == berthv1.Job_system || t == berthv1.Job_sysbatch:
		info.pinnedReason = "a system job runs on the node"
	case t == berthv1.Job_batch:
		info.pinnedReason = "a batch job runs on the node and would restart"
	case g.GetStateful() != nil:
		info.pinnedReason = "a stateful instance runs on the node"
	case len(g.GetVolumes()) > 0:
		info.pinnedReason = "an allocation uses a volume on the node"
	case g.GetWholeNode():
		info.pinnedReason = "a job has the whole node"
	case job.GetGang() || g.GetGang():
		info.pinnedReason = "a gang runs on the node"
	case m.occupancy.budget(key) < 1:
		info.pinnedReason = "a disruption budget protects an allocation on the node"
	}
	if g == nil {
		return info
	}
	var err error
	if info.group, err = compileGroup(m.view, job, g, false); err != nil && info.pinnedReason == "" {
		info.pinnedReason = "a job on the node has an invalid spec"
	}
	return info
}
