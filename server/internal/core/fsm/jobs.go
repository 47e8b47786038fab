package fsm

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/workload/depends"
	"github.com/berthd/berth/server/internal/workload/slurm/record"
)

func timestamp(t time.Time) *timestamppb.Timestamp { return timestamppb.New(t) }

// DefaultNamespace always exists.
const DefaultNamespace = "default"

func (a *applier) createCluster(cmd *berthv1.ClusterCreated) error {
	if a.ClusterID() != "" {
		return nil // an earlier leader already created the cluster
	}
	a.SetClusterID(cmd.GetClusterId())
	if cmd.GetFairShare() {
		a.PutSchedulerConfig(cloneWith(a.SchedulerConfig(), func(c *berthv1.SchedulerConfig) { c.FairShare = true }))
	}
	for _, r := range cmd.GetResources() {
		_ = a.changeResource(r) // the leader has validated it, and the cluster must be created in any case
	}
	return a.setNamespace(&berthv1.Namespace{Name: DefaultNamespace, Description: "Where jobs live that name no other."})
}

// placedVersion is the log format version that added entries that both register and place a job,
// and references to a job's spec revision. An older server stops at such an entry instead of
// ignoring the new fields.
const placedVersion = 4

func (a *applier) registerJob(cmd *berthv1.JobRegistered) error {
	job := cmd.GetJob()
	if job.GetName() == "" || job.GetNamespace() == "" {
		return problem.New(problem.Invalid, "job", "the job has no name or no namespace")
	}
	if a.Namespace(job.GetNamespace()) == nil {
		return problem.New(problem.NotFound, "namespace", "namespace %q not found", job.GetNamespace()).
			WithRemedy("create it with berth namespace apply %s", job.GetNamespace())
	}
	stored := a.Job(job.GetNamespace(), job.GetName())
	if cmd.GetCheck() && stored.GetSpecRevision() != cmd.GetCheckRevision() {
		return problem.Stale("job", job.GetName(), cmd.GetCheckRevision(), stored.GetSpecRevision())
	}
	if stored != nil && stored.GetOwner() != job.GetOwner() {
		return problem.New(problem.Conflict, "job "+job.GetName(), "the job's owner cannot change")
	}
	if job.GetVersion() != stored.GetVersion()+1 {
		return problem.New(problem.Conflict, "job "+job.GetName(), "version %d was submitted while %d is stored", job.GetVersion(), stored.GetVersion()).
			WithRemedy("the job was changed concurrently: try again")
	}
	if stored == nil {
		if err := a.checkParent(cmd); err != nil {
			return err
		}
	}
	if err := a.checkStoreImages(job); err != nil {
		return err
	}
	if err := checkJobKey(a.Keyring(), job); err != nil {
		return err
	}
	if err := depends.Check(a, job); err != nil {
		return err
	}
	if err := volumerules.CheckJobDisks(a, job, stored); err != nil {
		return err
	}
	if err := a.checkRows(cmd.GetPlan().GetRows()); err != nil {
		return err
	}
	a.putVersion(job, stored)
	if s := job.GetSlurm(); s != nil {
		a.UseSlurmID(s.GetId() + uint64(max(len(s.GetOptions().GetArray()), 1)) - 1)
	}
	a.keepImages(job)
	a.recordScaling(job, cmd.GetScaling())
	a.cancelDeployments(job.GetNamespace(), job.GetName(), supersededBy(job.GetVersion()))
	a.putEvaluation(cmd.GetEvaluation())
	return a.applyPlan(cmd.GetPlan())
}

func (a *applier) applyJobStop(cmd *berthv1.JobStopped) error {
	stored := a.Job(cmd.GetNamespace(), cmd.GetJob())
	if stored == nil {
		return problem.New(problem.NotFound, "job", "job %q not found in namespace %q", cmd.GetJob(), cmd.GetNamespace())
	}
	if cmd.GetCheck() && stored.GetSpecRevision() != cmd.GetCheckRevision() {
		return problem.Stale("job", cmd.GetJob(), cmd.GetCheckRevision(), stored.GetSpecRevision())
	}
	if err := checkUnprotected(stored); err != nil {
		return err
	}
	if cmd.GetPurge() && cmd.GetDiscard() && !stored.GetDiscarded() {
		stored = cloneWith(stored, func(j *berthv1.Job) { j.Discarded = true })
	}
	if cmd.GetPurge() && cmd.GetDiscard() {
		a.discardMachines(stored)
	}
	slurm := record.WithCanceller(a, stored, cmd.GetAuthor())
	a.stopJob(cloneWith(stored, func(j *berthv1.Job) { j.ModifiedBy, j.Slurm = cmd.GetAuthor(), slurm }), cmd.GetPurge())
	a.putEvaluation(cmd.GetEvaluation())
	return nil
}

func (a *applier) changeJobIdle(cmd *berthv1.JobIdleChanged) error {
	stored := a.Job(cmd.GetNamespace(), cmd.GetJob())
	if stored == nil || stored.GetSpecRevision() != cmd.GetCheckRevision() {
		return problem.Stale("job", cmd.GetJob(), cmd.GetCheckRevision(), stored.GetSpecRevision())
	}
	job := cloneWith(stored, func(j *berthv1.Job) { j.IdleGpus, j.ModifyRevision = cmd.GetIdleGpus(), a.Revision() })
	if !cmd.GetIdleGpus().GetStopped() {
		a.PutJob(job)
		return nil
	}
	if stored.GetStatus() == berthv1.Job_dead {
		return problem.New(problem.Conflict, "job "+cmd.GetJob(), "the job has already finished")
	}
	if err := checkUnprotected(stored); err != nil {
		return err
	}
	job.ModifiedBy = nil
	a.stopJob(job, false)
	a.putEvaluation(cmd.GetEvaluation())
	return nil
}

// checkUnprotected returns an error if the job is protected.
func checkUnprotected(job *berthv1.Job) error {
	if !job.GetProtected() {
		return nil
	}
	return problem.New(problem.Denied, "job", "job %q is protected: it cannot be stopped or purged", job.GetName()).
		WithRemedy("remove %s from the job spec and submit the job first", problem.Attribute("protected", true))
}

func (a *applier) stopJob(stored *berthv1.Job, purge bool) {
	a.PutJob(cloneWith(stored, func(j *berthv1.Job) {
		if j.Stopped = true; !j.GetIdleGpus().GetStopped() {
			j.IdleGpus = nil
		}
		j.Purge = j.GetPurge() || purge
		j.ModifyRevision, j.SpecRevision = a.Revision(), a.Revision()
	}))
	a.cancelDeployments(stored.GetNamespace(), stored.GetName(), "the job was stopped")
}

// submittedSince reports whether a job was resubmitted after a decision about it was made.
func submittedSince(job *berthv1.Job, revision uint64) bool {
	return revision != 0 && job.GetSpecRevision() != revision
}

func (a *applier) setJobStatus(c *berthv1.JobStatusChange) {
	stored := a.Job(c.GetNamespace(), c.GetJob())
	if stored == nil || submittedSince(stored, c.GetSpecRevision()) || (stored.GetStatus() == c.GetStatus() && stored.GetStatusReason() == c.GetReason()) {
		return
	}
	a.PutJob(cloneWith(stored, func(j *berthv1.Job) {
		j.Status, j.StatusReason, j.ModifyRevision = c.GetStatus(), c.GetReason(), a.Revision()
	}))
}

// putEvaluation stores an evaluation, ignoring nil and those without an ID.
func (a *applier) putEvaluation(eval *berthv1.Evaluation) {
	if eval.GetId() == "" {
		return
	}
	stored := a.Evaluation(eval.GetId())
	a.PutEvaluation(cloneWith(eval, func(e *berthv1.Evaluation) {
		e.CreateRevision, e.CreateTime = a.Revision(), a.timestamp
		if stored != nil { // an evaluation's job and creation time never change
			e.Namespace, e.Job = stored.GetNamespace(), stored.GetJob()
			e.CreateRevision, e.CreateTime = stored.GetCreateRevision(), stored.GetCreateTime()
		}
		e.ModifyRevision, e.ModifyTime = a.Revision(), a.timestamp
	}))
}

func (a *applier) createEvaluations(cmd *berthv1.EvaluationsCreated) error {
	for _, eval := range cmd.GetEvaluations() {
		if a.Job(eval.GetNamespace(), eval.GetJob()) == nil {
			return problem.New(problem.NotFound, "job", "job %q not found in namespace %q", eval.GetJob(), eval.GetNamespace())
		}
	}
	for _, eval := range cmd.GetEvaluations() {
		a.putEvaluation(eval)
	}
	return nil
}
