// Package owned maintains jobs that belong to resources, such as the replicas of a load balancer.
//
// A controller builds the job from its resource, passes it through Admit and Sync on every
// reconciliation, and calls Delete in its cleanup. Source requeues the resource when the job
// changes. The API hides owned jobs from lists, and the FSM refuses users' changes to them.
package owned

import (
	"cmp"
	"context"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

// Job returns the job with a name if the resource owns it, or nil.
func Job(view *state.View, r *berthv1.Resource, name string) *berthv1.Job {
	if job := view.Job(r.GetNamespace(), name); job.GetOwner() == r.AsOwner() {
		return job
	}
	return nil
}

// Admit returns a resource's job with defaults applied. It refuses a job that exceeds the limits
// of the resource's writer. Limits on drivers do not apply, because Berth chooses the program.
func Admit(view *state.View, r *berthv1.Resource, built *berthv1.Job) (*berthv1.Job, error) {
	built = proto.CloneOf(built)
	built.Namespace = r.GetNamespace()
	if err := problem.Join(problem.Invalid, "the job has several problems", jobspec.Validate(built)); err != nil {
		return nil, err
	}
	if stored := view.Job(r.GetNamespace(), built.GetName()); stored != nil && stored.GetOwner() != r.AsOwner() {
		return nil, problem.New(problem.Conflict, "name", "the %s needs the job name %q, which is in use", r.GetKind(), built.GetName()).
			WithRemedy("purge that job, or choose another name")
	}
	job := jobspec.Canonicalize(built)
	job.Owner, job.ByTenant = r.AsOwner(), r.GetByTenant() && view.FeatureLevel() >= securitykind.EgressPolicy.Since
	job = enforceEgress(view, r, job)
	limits := projectpolicy.Of(view, r.GetNamespace()).Limits(r.GetByTenant())
	if limits == nil {
		return job, nil
	}
	limits.Drivers, limits.MinOomScoreAdj, limits.RequireUserNamespace = nil, nil, nil
	job = securitykind.LimitPreemption(limits, securitykind.LimitDefaultPriority(limits, job, built))
	return job, securitykind.CheckJob(limits, job)
}

// Sync writes a new version of an admitted job if the stored one differs, was stopped, or has a
// failed deployment. It also replaces the allocations that missed their healthy deadline.
func Sync(ctx context.Context, l controllers.Leader, r *berthv1.Resource, job *berthv1.Job) error {
	view := l.Store.View()
	namespace, name := job.GetNamespace(), job.GetName()
	stored := view.Job(namespace, name)
	if stored != nil && !stored.GetStopped() && len(jobspec.Diff(stored, job)) == 0 &&
		view.DeploymentOf(namespace, name, stored.GetVersion()).GetStatus() != berthv1.Deployment_failed {
		for a := range view.AllocsByJob(namespace, name) {
			if a.Wanted() && a.GetStatus() == berthv1.Alloc_running && a.GetHealth() == berthv1.Alloc_unhealthy {
				return StopAlloc(ctx, l, a, "it did not become healthy")
			}
		}
		return nil
	}
	if first := projectpolicy.Of(view, namespace).FirstShare(r.GetByTenant()); first != nil {
		if err := controllers.Commit(ctx, l.Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_DefaultQuotaSet{DefaultQuotaSet: first} }); err != nil {
			return err
		}
	}
	job = proto.CloneOf(job)
	job.Version, job.ModifiedBy = stored.GetVersion()+1, r.GetModifiedBy()
	return controllers.Commit(ctx, l.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{
			Job: job, Check: true, CheckRevision: stored.GetSpecRevision(), Evaluation: evaluation(namespace, name, job.GetVersion()),
		}}
	})
}

// StopAlloc stops an allocation, which the scheduler then replaces if it can.
func StopAlloc(ctx context.Context, l controllers.Leader, a *berthv1.Alloc, reason string) error {
	return controllers.Commit(ctx, l.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{
			Changes:     []*berthv1.AllocChange{{AllocId: a.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reason}},
			Evaluations: []*berthv1.Evaluation{evaluation(a.GetNamespace(), a.GetJob(), a.GetJobVersion())},
		}}
	})
}

// Delete purges a resource's job. It returns controllers.Waiting until the job is gone, or only
// allocations on unreachable nodes remain.
func Delete(ctx context.Context, l controllers.Leader, r *berthv1.Resource, name string) error {
	view := l.Store.View()
	job := Job(view, r, name)
	if job == nil {
		return nil
	}
	waiting := controllers.Waiting("waiting for job " + name + " to stop")
	if !job.GetPurge() {
		return cmp.Or(controllers.Commit(ctx, l.Propose, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobStopped{JobStopped: &berthv1.JobStopped{
				Namespace: r.GetNamespace(), Job: name, Purge: true, Check: true, CheckRevision: job.GetSpecRevision(),
				Evaluation: evaluation(r.GetNamespace(), name, job.GetVersion()),
			}}
		}), error(waiting))
	}
	unreachable := false
	for a := range view.AllocRowsByJob(r.GetNamespace(), name) {
		switch {
		case a.Ended():
		case a.Terminal() || view.Node(a.NodeID()).GetStatus() == berthv1.Node_down:
			unreachable = true
		default:
			return waiting
		}
	}
	if _, disks := view.DisksUntil(job); unreachable || disks > 0 {
		return nil
	}
	return waiting
}

func evaluation(namespace, job string, version uint64) *berthv1.Evaluation {
	return &berthv1.Evaluation{Id: uuid.NewString(), Namespace: namespace, Job: job, JobVersion: version, Trigger: berthv1.Evaluation_job_changed}
}
