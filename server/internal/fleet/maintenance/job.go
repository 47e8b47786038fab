package maintenance

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/schedule"
)

// runID names the job of a node's current step. A new leader derives the same name, so it finds the
// job instead of running it again.
func (r *run) runID(n *berthv1.NodeMaintenance) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s %s %d", r.resource.GetCreateRevision(), n.GetNodeId(), n.GetStep(), n.GetAttempt()))
	return fmt.Sprintf("%x", sum[:4])
}

// runJob dispatches a job on a node, and waits for its result.
func (r *run) runJob(ctx context.Context, n *berthv1.NodeMaintenance, template string) outcome {
	ref := template + "." + r.runID(n)
	if started := r.view().Job(fleetkind.SplitJob(n.GetJob())); started.GetName() == started.GetParent()+"."+r.runID(n) {
		ref = n.GetJob() // the spec may name another job by now
	} else if template == "" {
		return outcome{}
	}
	job := r.view().Job(fleetkind.SplitJob(ref))
	switch {
	case job == nil && n.GetJob() == ref:
		return failing("job %s was deleted before its result was recorded", ref)
	case job == nil:
		parent, o := r.admitted(ctx, template)
		if why := r.quorumRisk(ctx, r.view().Node(n.GetNodeId())); why != "" && parent != nil { // the job may restart the server
			parent, o = nil, blocked("%s", why)
		}
		if o.pending && r.overdue(n) {
			return failing("%s", o.message)
		} else if parent == nil {
			return o
		}
		if err := r.dispatch(ctx, n, parent); err != nil && r.overdue(n) {
			return failing("cannot submit job %s: %v", ref, err)
		} else if err != nil {
			return unless(err)
		}
	}
	n.Job = ref
	switch {
	case job.GetStopped():
		return failing("job %s was stopped", ref)
	case job.Failed():
		return failing("job %s failed", ref)
	case job.GetStatus() == berthv1.Job_dead:
		return outcome{}
	case job == nil || !r.overdue(n) || r.now.Sub(job.GetSubmitTime().AsTime()) < r.spec.GetJobTimeout().AsDuration():
		return waiting("job %s", ref)
	}
	if err := r.stopJob(ctx, job, false); err != nil {
		return unless(err)
	}
	return failing("job %s is still %s after %s", ref, job.GetStatus(), r.spec.GetJobTimeout().AsDuration())
}

func (r *run) overdue(n *berthv1.NodeMaintenance) bool {
	return r.now.Sub(n.GetStepTime().AsTime()) >= r.spec.GetJobTimeout().AsDuration()
}

// dispatch submits a child of parent that can run only on the node.
func (r *run) dispatch(ctx context.Context, n *berthv1.NodeMaintenance, parent *berthv1.Job) error {
	job := schedule.Dispatched(parent, r.runID(n), nil, nil, "")
	job.Owner, job.SubmitTime = r.owner, timestamppb.New(r.now)
	job.NodePool, job.Reservation, job.Scheduler = scheduler.AllPools, "", ""
	job.Constraints = append(job.Constraints, &berthv1.Constraint{Attribute: "node.id", Operator: "=", Value: n.GetNodeId()})
	job.Tolerations = append(job.Tolerations, &berthv1.Toleration{Operator: "exists"})
	return controllers.Commit(ctx, r.Ops.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{
			Job: job, Check: true, Evaluation: schedule.NewEvaluation(job, uuid.NewString(), r.now),
		}}
	})
}

// stopJobOf stops the job that runs on a node, including one that the status does not name yet.
func (r *run) stopJobOf(ctx context.Context, n *berthv1.NodeMaintenance) error {
	for _, ref := range []string{n.GetJob(), r.spec.GetJob() + "." + r.runID(n), r.spec.GetVerifyJob() + "." + r.runID(n)} {
		if job := r.view().Job(fleetkind.SplitJob(ref)); job.GetOwner() == r.owner && !job.GetStopped() && job.GetStatus() != berthv1.Job_dead {
			return r.stopJob(ctx, job, false)
		}
	}
	return nil
}

func (r *run) stopJob(ctx context.Context, job *berthv1.Job, purge bool) error {
	return controllers.Commit(ctx, r.Ops.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_JobStopped{JobStopped: &berthv1.JobStopped{
			Namespace: job.GetNamespace(), Job: job.GetName(), Purge: purge, Evaluation: schedule.NewEvaluation(job, uuid.NewString(), r.now),
		}}
	})
}

// admitted returns a template as a dispatch would run it, or nil and the reason. Admission precedes the
// pool and the tolerations that dispatch adds, which are not the submitter's choice.
func (r *run) admitted(ctx context.Context, ref string) (*berthv1.Job, outcome) {
	job, why := r.template(ref)
	if why != "" {
		return nil, failing("%s", why)
	}
	job, err := r.Admit(ctx, job)
	switch {
	case problem.Is(err, problem.Unavailable):
		return nil, waiting("cannot check job %s: %v", ref, err)
	case err != nil:
		return nil, failing("job %s is refused: %v", ref, err)
	}
	return job, outcome{}
}

// failedConstraint returns a constraint of a job that a node's attributes do not satisfy, or "".
func failedConstraint(job *berthv1.Job, node *berthv1.Node) string {
	all := slices.Clone(job.GetConstraints())
	for _, g := range job.GetGroups() {
		if g.GetCount() == 0 {
			continue
		}
		all = append(all, g.GetConstraints()...)
		for _, t := range g.GetTasks() {
			all = append(all, t.GetConstraints()...)
		}
	}
	for _, c := range all {
		// Constraints between instances do not compile.
		if failed, err := scheduler.FailedConstraint(node, []*berthv1.Constraint{c}); err == nil && failed != "" {
			return failed
		}
	}
	return ""
}

// template returns the job whose copies run on the nodes, or why it is unsuitable.
func (r *run) template(ref string) (*berthv1.Job, string) {
	if namespace, _ := fleetkind.SplitJob(ref); tenancy.IsRetired(namespace) {
		return nil, "the namespace of job " + ref + " was deleted; apply the maintenance with the job to run and resume it, or delete it"
	}
	job := r.view().Job(fleetkind.SplitJob(ref))
	p := job.GetParameters()
	switch {
	case job == nil || job.GetStopped():
		return nil, "job " + ref + " does not exist or is stopped"
	case p == nil || job.GetType() != berthv1.Job_batch:
		return nil, "job " + ref + ` needs type = "batch" and a parameters {} block`
	case len(p.GetRequired()) > 0 || p.GetPayload() == "required":
		return nil, "job " + ref + " requires meta keys or a payload"
	case p.GetKeep() < r.spec.GetMaxNodes():
		return nil, "job " + ref + " keeps fewer finished runs than max_nodes; raise parameters.keep"
	}
	return job, ""
}
