package reconcile

import (
	"cmp"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// status returns the job's status: pending before the first placement, running while any
// allocation may run, and dead when nothing more will be placed.
func (r *reconciler) status() Status {
	stored := Status{r.Job.GetStatus(), r.Job.GetStatusReason()}
	switch {
	case r.Job == nil:
		return stored
	case r.Job.GetStopped() && r.live == 0:
		return Status{berthv1.Job_dead, reasonJobStopped}
	case r.Job.GetStopped():
		return stored
	case r.Job.IsParent():
		return Status{berthv1.Job_running, parentStatusReason(r.Job)}
	case r.wantsNoAllocs():
		return stored
	case r.toCompletion() && r.live == 0 && r.waiting == 0 && r.failed > 0:
		return Status{berthv1.Job_dead, cmp.Or(r.gangFailure, Plural(r.failed, "instance")+" failed permanently")}
	case r.toCompletion() && r.live == 0 && r.waiting == 0 && r.complete():
		return Status{berthv1.Job_dead, berthv1.JobStatusComplete}
	case r.live > 0:
		return Status{berthv1.Job_running, cmp.Or(r.reason, r.gangFailure)}
	}
	return Status{max(stored.Status, berthv1.Job_pending), cmp.Or(r.reason, r.gangFailure)}
}

// parentStatusReason returns the status reason of a scheduled or parameterized job.
func parentStatusReason(job *berthv1.Job) string {
	switch {
	case job.GetSchedule() == nil:
		return statusParameterized
	case job.GetSchedule().GetPaused():
		return statusPaused
	}
	return statusScheduled
}

// complete reports whether a job that runs to completion has finished. A sysbatch job is
// incomplete until it has run on at least one node.
func (r *reconciler) complete() bool {
	for _, g := range r.groups {
		if len(g.exited) > 0 {
			return true
		}
	}
	return !r.perNode()
}
