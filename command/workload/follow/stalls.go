package follow

import (
	"cmp"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// awaitsInput reports whether a task cannot start until something else exists, such as a variable
// that its template reads.
func awaitsInput(alloc *berthv1.Alloc) bool {
	return alloc.Wanted() && !alloc.Terminal() && slices.ContainsFunc(alloc.GetTasks(), func(t *berthv1.TaskState) bool { return t.WaitReason() != "" })
}

// trackStall makes checkTimers print the job's reason while a task waits or a deployment is degraded.
func (f *Follower) trackStall(s Observation) {
	r := &f.readiness
	r.health = s.Status.GetHealth()
	if slices.ContainsFunc(s.Allocs, awaitsInput) || f.usesDeployments() && r.health.GetState() == berthv1.JobDegraded {
		r.stalledSince = cmp.Or(r.stalledSince, time.Now())
	} else {
		r.stalledSince = time.Time{}
	}
}

// IsAbandoned reports whether an allocation has failed, and no replacement is scheduled.
func IsAbandoned(alloc *berthv1.Alloc) bool {
	return alloc.Wanted() && alloc.GetStatus() == berthv1.Alloc_failed && alloc.GetNextAlloc() == "" && alloc.GetRescheduleAfter() == nil
}

// staysFailed reports whether the submitted version of a service keeps an instance that had already
// failed permanently, so that the service cannot become ready.
func (f *Follower) staysFailed(s Observation) bool {
	e := s.Status.GetEvaluation()
	if IsBatch(f.Job) || e.GetStatus() == berthv1.Evaluation_pending || e.GetJobVersion() != f.Version {
		return false
	}
	return slices.ContainsFunc(s.Allocs, func(a *berthv1.Alloc) bool {
		return a.GetId() == s.Status.GetHealth().GetAllocId() && IsAbandoned(a) &&
			!slices.ContainsFunc(s.Status.GetGroups(), func(g *berthv1.GroupSummary) bool { return g.GetGroup() == a.GetGroup() && g.GetQueued() > 0 })
	})
}
