package fsm

import (
	"slices"

	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// changeTimeShare writes the turn to all members at once, so that no state has both sides resting or both active.
func (a *applier) changeTimeShare(cmd *berthv1.TimeShareChanged) error {
	r := a.Resource(workloadkind.TimeShare.Ref(cmd.GetNamespace(), cmd.GetName()))
	if r == nil || r.GetSpecRevision() != cmd.GetSpecRevision() || !a.isCurrent(r, cmd) {
		return problem.Stale("time share", "", cmd.GetSpecRevision(), r.GetSpecRevision())
	}
	var names []string
	sides := map[[2]string]string{}
	for _, m := range cmd.GetMembers() {
		names, sides[[2]string{m.GetJob(), m.GetGroup()}] = append(names, m.GetJob()), m.GetSide()
	}
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	for _, name := range cmd.GetJobs() {
		stored := a.Job(cmd.GetNamespace(), name)
		if stored == nil {
			continue
		}
		next := cloneWith(stored, func(j *berthv1.Job) { j.ModifyRevision = a.Revision() })
		for _, g := range next.GetGroups() {
			if side, ok := sides[[2]string{name, g.GetName()}]; ok {
				g.TimeShare = &berthv1.TimeShareMembership{Name: r.GetName(), Id: r.GetCreateRevision(), Side: side, Turn: cmd.GetTurn(), Jobs: names}
			} else if g.GetTimeShare().GetId() == r.GetCreateRevision() {
				g.TimeShare = nil
			}
		}
		a.PutJob(next)
		a.recordTurn(r, stored, next)
	}
	return nil
}

// isCurrent reports whether the jobs are as they were when the entry was proposed.
func (a *applier) isCurrent(r *berthv1.Resource, cmd *berthv1.TimeShareChanged) bool {
	for _, m := range cmd.GetMembers() {
		job := a.Job(cmd.GetNamespace(), m.GetJob())
		g := job.GroupNamed(m.GetGroup())
		if r.GetDeleteTime() != nil || g == nil || job.GetCreateRevision() != m.GetJobId() || job.TimeShareObstacle(g) != "" ||
			g.GetTimeShare() != nil && g.GetTimeShare().GetId() != r.GetCreateRevision() {
			return false
		}
	}
	for _, name := range cmd.GetJobs() {
		for _, g := range a.Job(cmd.GetNamespace(), name).GetGroups() {
			if m := g.GetTimeShare(); m.GetId() == r.GetCreateRevision() && m.GetTurn().GetSequence() >= cmd.GetTurn().GetSequence() {
				return false
			}
		}
	}
	return true
}

// recordTurn records a scaling event for each group whose number of active instances has changed.
func (a *applier) recordTurn(r *berthv1.Resource, before, after *berthv1.Job) {
	for i, g := range after.GetGroups() {
		from, to := scheduler.GroupCount(before.GetGroups()[i]), scheduler.GroupCount(g)
		if from == to {
			continue
		}
		reason := "left time share " + r.GetName()
		if turn := g.GetTimeShare().GetTurn(); turn != nil {
			reason = "time share " + r.GetName() + " switched to " + turn.GetSide() + ": " + turn.GetReason()
		}
		a.recordScaling(after, &berthv1.ScalingEvent{Group: g.GetName(), Previous: uint32(from), Count: uint32(to), StandbyCount: new(after.StandbyOf(g)), Reason: reason})
	}
}
