package plan

import (
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/rows"
)

// pendingAlloc is a proposed allocation that the fleet already includes. It stays in Loop.pending
// until it appears in the view.
type pendingAlloc struct {
	id         rows.ID
	entry      *entry
	job        jobKey
	group      string
	index      uint32
	node       string
	assignment *berthv1.Assignment
	// evaluation numbers the evaluation that placed it.
	evaluation uint64
}

// pendingRevision makes allocations in flight younger than any committed one, as they will be. Their age
// breaks ties between the plans for a hold.
const pendingRevision = 1 << 61

// alloc returns the allocation with the fields that the fleet needs.
func (p *pendingAlloc) alloc() *berthv1.Alloc {
	return &berthv1.Alloc{Id: p.id.String(), Namespace: p.job.namespace, Job: p.job.name, Group: p.group,
		Index: p.index, NodeId: p.node, Assignment: p.assignment, CreateRevision: pendingRevision + p.evaluation}
}

// place adds a placement to an entry.
func (b *batch) place(j *job, ask reconcile.Ask, p scheduler.Placement) pendingAlloc {
	extra := (*berthv1.Alloc)(nil)
	if ask.Previous != nil || len(ask.Reschedules) > 0 || ask.Canary || ask.Incoming || ask.Attempt > 0 || ask.Standby || ask.Power != nil {
		extra = &berthv1.Alloc{PreviousAlloc: ask.Previous.GetId(), Reschedules: ask.Reschedules, Canary: ask.Canary, Incoming: ask.Incoming, Attempt: ask.Attempt, Standby: ask.Standby, Power: ask.Power.Inherited()}
	}
	if e := b.open; e != nil && e.rows != nil && (e.rows.Rows() == rows.MaxRows || e.size+e.rows.Size() > maxPlan/2 && e.rowsAbove(maxPlan, p, extra)) {
		b.flush()
	}
	e := b.entryFor(j, 0)
	if e.rows == nil {
		base, _ := rows.ParseID(b.newID())
		e.rows = rows.NewPlacementWriter(base)
	}
	w, spec := j.work, j.work.spec
	if ask.Job != nil {
		spec = ask.Job
	}
	e.rows.Cohort(rows.Cohort{Namespace: j.key.namespace, Job: j.key.name, Group: ask.Group.GetName(), EvalID: w.evalID, JobVersion: spec.GetVersion()})
	id := e.rows.Add(p.NodeID, ask.Index, p.Assignment, extra)
	return pendingAlloc{id: id, entry: e, job: j.key, group: ask.Group.GetName(), index: ask.Index, node: p.NodeID, assignment: p.Assignment}
}

// rowsAbove reports whether one more row may take the entry above limit bytes.
func (e *entry) rowsAbove(limit int, p scheduler.Placement, extra *berthv1.Alloc) bool {
	const cohort = 512 // bytes for a cohort's four names, which are usually short
	return e.size+e.rows.Size()+len(p.NodeID)+proto.Size(p.Assignment)+proto.Size(extra)+cohort > limit
}

// placements returns the number of placements in an entry.
func (e *entry) placements() int {
	if e.rows == nil {
		return 0
	}
	return e.rows.Rows()
}
