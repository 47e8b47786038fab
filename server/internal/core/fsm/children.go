package fsm

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Scheduled and parameterized jobs have no allocations. Each run is a child job.

// scheduleRun launches or skips a scheduled run, or launches a manual run. It ignores a scheduled
// time that is not after the last recorded one, so a leader can safely repeat an entry whose
// outcome is unknown.
func (a *applier) scheduleRun(cmd *berthv1.ScheduleRun) error {
	parent := a.Job(cmd.GetNamespace(), cmd.GetJob())
	if parent == nil {
		return problem.New(problem.NotFound, "job", "job %q not found in namespace %q", cmd.GetJob(), cmd.GetNamespace())
	}
	child := cmd.GetChild()
	if child != nil && (child.GetName() == "" || child.GetParent() != parent.GetName() || child.GetNamespace() != parent.GetNamespace() || child.GetVersion() != 1) {
		return problem.New(problem.Invalid, "child", "not a new child of job %q", parent.GetName())
	}
	taken := child != nil && a.Job(child.GetNamespace(), child.GetName()) != nil
	skipped := cmd.GetSkipped()
	if child != nil && !taken { // other jobs may have taken the quota since the child's admission
		if err := volumerules.CheckJobDisks(a, child, nil); err != nil && cmd.GetTime() == nil {
			return err
		} else if err != nil {
			child, skipped = nil, problem.From(err).Reason
		}
	}
	switch {
	case cmd.GetTime() != nil:
		if parent.GetSchedule() == nil || parent.GetSchedule().GetPaused() || parent.GetStopped() || !newer(cmd.GetTime(), parent.GetLastScheduled()) {
			return nil
		}
		a.PutJob(cloneWith(parent, func(j *berthv1.Job) {
			j.LastScheduled, j.ModifyRevision = cmd.GetTime(), a.Revision()
			if child == nil && skipped != "" {
				j.LastSkipped = &berthv1.SkippedRun{Time: cmd.GetTime(), Reason: skipped}
			}
		}))
	case taken:
		return problem.New(problem.Exists, "child.name", "job %q already exists", child.GetName()).WithRemedy("try again")
	case child != nil && parent.GetStopped():
		return problem.New(problem.Conflict, "job", "job %q is stopped", parent.GetName()).WithRemedy("submit it again to run it")
	}
	if child != cmd.GetChild() { // a run that is skipped replaces none
		return nil
	}
	for i, name := range cmd.GetReplaced() {
		old := a.Job(cmd.GetNamespace(), name)
		if old.GetParent() != parent.GetName() || old.GetStopped() || old.GetStatus() == berthv1.Job_dead {
			continue
		}
		a.stopJob(old, false)
		if i < len(cmd.GetReplacedEvaluations()) {
			a.putEvaluation(cmd.GetReplacedEvaluations()[i])
		}
	}
	if child != nil && !taken {
		a.putVersion(child, nil)
		a.putEvaluation(cmd.GetEvaluation())
	}
	return nil
}

func newer(a, b *timestamppb.Timestamp) bool { return b == nil || a.AsTime().After(b.AsTime()) }

// checkParent returns an error if a new job cannot be a child of its parent.
func (a *applier) checkParent(cmd *berthv1.JobRegistered) error {
	job := cmd.GetJob()
	parent := a.Job(job.GetNamespace(), job.GetParent())
	switch {
	case job.GetParent() == "":
		return nil
	case parent == nil:
		return problem.New(problem.NotFound, "job", "job %q not found in namespace %q", job.GetParent(), job.GetNamespace())
	case parent.GetStopped():
		return problem.New(problem.Conflict, "job", "job %q is stopped", job.GetParent()).WithRemedy("submit it again to run it")
	}
	if other := a.Dispatched(job.GetNamespace(), job.GetParent(), job.GetDispatchToken()); cmd.GetUniqueToken() && other != nil {
		return problem.New(problem.Exists, "token", "job %q was dispatched with this token", other.GetName())
	}
	return nil
}

// putVersion stores a new job version. stored is the previous version, or nil. The job's parent
// never changes, and its schedule continues from the last scheduled time unless the job was
// stopped.
func (a *applier) putVersion(job, stored *berthv1.Job) {
	a.PutJob(cloneWith(job, func(j *berthv1.Job) {
		j.CreateRevision, j.Status = a.Revision(), berthv1.Job_pending
		if j.CreatedBy = j.GetModifiedBy(); stored != nil {
			j.CreateRevision, j.CreatedBy = stored.GetCreateRevision(), stored.GetCreatedBy()
			j.Parent, j.ScheduledTime = stored.GetParent(), stored.GetScheduledTime()
			j.Payload, j.DispatchToken = stored.GetPayload(), stored.GetDispatchToken()
			if stored.GetStatus() != berthv1.Job_dead {
				j.Status = stored.GetStatus()
			}
		}
		last := stored.GetLastScheduled()
		j.LastSkipped = stored.GetLastSkipped()
		switch {
		case j.GetSchedule() == nil:
			j.LastScheduled, j.LastSkipped = nil, nil
		case !stored.GetStopped() && last != nil && (j.GetLastScheduled() == nil || newer(last, j.GetLastScheduled())):
			j.LastScheduled = last
		}
		j.InheritCounts(stored) // here, because the autoscaler may have acted since the version was proposed
		j.Stopped, j.Purge, j.Stable = false, false, false
		j.IdleGpus = nil
		j.ModifyRevision, j.SpecRevision = a.Revision(), a.Revision()
		j.SubmitTime, j.NamespaceId = a.submitTime(stored), a.SuccessorID(j.GetNamespace())
	}))
	a.assignIMEXChannel(job)
}

// slurmUpdateLevel is the feature level from which a Slurm job keeps its submit time when it changes.
const slurmUpdateLevel = 5

// submitTime returns the submit time of the version after stored, which may be nil. All versions of an unfinished
// Slurm job belong to one submission.
func (a *applier) submitTime(stored *berthv1.Job) *timestamppb.Timestamp {
	if a.FeatureLevel() >= slurmUpdateLevel && stored.GetSlurm() != nil && !stored.GetStopped() && stored.GetStatus() != berthv1.Job_dead {
		return stored.GetSubmitTime()
	}
	return a.timestamp
}

// recordScaling records a scaling event.
func (a *applier) recordScaling(job *berthv1.Job, event *berthv1.ScalingEvent) {
	if event == nil {
		return
	}
	a.AddScalingEvent(cloneWith(event, func(e *berthv1.ScalingEvent) {
		e.Namespace, e.Job, e.JobVersion = job.GetNamespace(), job.GetName(), job.GetVersion()
		e.Time, e.CreateRevision = a.timestamp, a.Revision()
	}))
}
