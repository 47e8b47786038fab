package api

import (
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
)

func (a *API) summaryOf(view *state.View, job *berthv1.Job) *berthv1.JobSummary {
	groups, health := a.health.of(view, job)
	sum := &berthv1.JobSummary{
		Namespace:      job.GetNamespace(),
		Name:           job.GetName(),
		Type:           job.GetType(),
		Status:         job.GetStatus(),
		Priority:       job.GetPriority(),
		Version:        job.GetVersion(),
		Stopped:        job.GetStopped(),
		SubmitTime:     job.GetSubmitTime(),
		Groups:         groups,
		Health:         health,
		Owner:          job.GetOwner(),
		Services:       declaredServices(job),
		Parent:         job.GetParent(),
		Scheduled:      job.GetSchedule() != nil,
		NextScheduled:  nextScheduled(job),
		Parameterized:  job.GetParameters() != nil,
		CreateRevision: job.GetCreateRevision(),
		ModifyRevision: job.GetModifyRevision(),
		Purged:         job.GetPurge(),
		Protected:      job.GetProtected(),
		Failed:         job.Failed(),
		Session:        job.GetSession() != nil,
	}
	if until, disks := view.DisksUntil(job); disks > 0 {
		sum.DisksUntil, sum.Disks = timestamppb.New(until), uint32(disks)
	}
	return sum
}

// declaredServices returns the sorted names of a job's services.
func declaredServices(job *berthv1.Job) (names []string) {
	for _, g := range job.GetGroups() {
		for _, s := range g.GetServices() {
			names = append(names, s.GetName())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// groupsOf counts the allocations of a job's groups, in the order of the spec.
func groupsOf(view *state.View, job *berthv1.Job) []*berthv1.GroupSummary {
	groups := make([]*berthv1.GroupSummary, 0, len(job.GetGroups()))
	byName := make(map[string]*berthv1.GroupSummary, len(job.GetGroups()))
	for _, g := range job.GetGroups() {
		sum := &berthv1.GroupSummary{Group: g.GetName(), Wanted: uint32(scheduler.GroupCount(g)), WantedStandby: job.StandbyOf(g)}
		groups = append(groups, sum)
		byName[g.GetName()] = sum
	}
	superseded := plan.Superseded(view, job)
	for row := range view.AllocRowsByJob(job.GetNamespace(), job.GetName()) {
		if row.Standby() && !row.Terminal() {
			continue // counted with the job's health
		}
		if sum := byName[row.Group()]; sum != nil && row.Status() == berthv1.Alloc_running && row.Dormant() && row.Assignment().GetStopped() {
			sum.Stopped++
			continue
		}
		if sum := byName[row.Group()]; sum != nil && row.Status() == berthv1.Alloc_running {
			sum.Running++ // the common case needs no decoding
			continue
		}
		alloc := row.Alloc()
		if sum := byName[alloc.GetGroup()]; sum != nil && !superseded(alloc) { // sum is nil if the group was removed
			countAlloc(sum, alloc)
		}
	}
	countQueued(view, job, byName)
	return groups
}

// countAlloc adds an allocation to its group's counts. A stopping allocation counts by its current
// status.
func countAlloc(sum *berthv1.GroupSummary, alloc *berthv1.Alloc) {
	if alloc.TimedOut() && alloc.Terminal() {
		sum.Failed++
		return
	}
	switch alloc.GetStatus() {
	case berthv1.Alloc_pending:
		sum.Pending++
	case berthv1.Alloc_running:
		sum.Running++
	case berthv1.Alloc_complete:
		sum.Complete++
	case berthv1.Alloc_failed:
		sum.Failed++
	case berthv1.Alloc_lost:
		sum.Lost++
	case berthv1.Alloc_unknown:
		sum.Unknown++
	}
}

// countQueued counts the instances that the latest processed evaluation could not place. For system
// jobs, the desired count is that evaluation's number of eligible nodes.
func countQueued(view *state.View, job *berthv1.Job, byName map[string]*berthv1.GroupSummary) {
	everywhere := job.GetType() == berthv1.Job_system || job.GetType() == berthv1.Job_sysbatch
	if everywhere {
		for _, sum := range byName {
			sum.Wanted = sum.GetPending() + sum.GetRunning() + sum.GetUnknown()
		}
	}
	if job.GetStopped() || job.IsParent() {
		for _, sum := range byName {
			sum.Wanted, sum.WantedStandby = 0, 0
		}
		return
	}
	for _, outcome := range newestResult(view, job).GetGroups() {
		sum := byName[outcome.GetGroup()]
		if sum == nil || outcome.GetWanted() <= outcome.GetPlaced() {
			continue
		}
		sum.Queued = outcome.GetWanted() - outcome.GetPlaced()
		if everywhere {
			sum.Wanted += sum.GetQueued()
		}
	}
}

// newestEvaluation returns a job's latest evaluation that was not superseded, or nil.
func newestEvaluation(view *state.View, job *berthv1.Job) *berthv1.Evaluation {
	var newest *berthv1.Evaluation
	for eval := range view.EvaluationsByJob(job.GetNamespace(), job.GetName()) {
		if eval.GetStatus() != berthv1.Evaluation_superseded {
			newest = eval
		}
	}
	return newest
}

// newestResult returns a job's latest processed evaluation, or nil.
func newestResult(view *state.View, job *berthv1.Job) *berthv1.Evaluation {
	var newest *berthv1.Evaluation
	for eval := range view.EvaluationsByJob(job.GetNamespace(), job.GetName()) {
		if s := eval.GetStatus(); s == berthv1.Evaluation_complete || s == berthv1.Evaluation_blocked || s == berthv1.Evaluation_failed {
			newest = eval
		}
	}
	return newest
}
