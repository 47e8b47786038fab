package api

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/resourcerules"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

// isolateContainers is the admission step that gives containers the isolation that the limits require.
func isolateContainers(ctx context.Context, s *feature.Submission) error {
	job := securitykind.LimitContainers(rpc.LimitsOf(ctx, s.View, s.Job.GetNamespace()), s.Job)
	if s.Op != feature.OpInject || job == s.Job {
		s.Job = job
		return nil
	}
	// Only the source's tasks are stored, so the limits must see the rest of the job unchanged.
	s.Job = proto.CloneOf(s.Job)
	for i, g := range job.GetGroups() {
		for j, t := range g.GetTasks() {
			if t.GetInjected().GetSource() == s.Source {
				s.Job.Groups[i].Tasks[j] = t
			}
		}
	}
	return nil
}

// confineNetworks is the admission step that refuses network modes without a grant, and subjects the others to the egress policy.
func confineNetworks(ctx context.Context, s *feature.Submission) error {
	rights := rpc.NetworkRightsOf(ctx, s.View, s.Job.GetNamespace())
	if s.View.FeatureLevel() >= securitykind.EgressPolicy.Since {
		s.Job = rights.EnforceEgress(s.Job, s.Stored())
	}
	return rights.Check(s.Job, s.Stored())
}

// applyLimits is the admission step for a namespace's limits. Every call that adds work uses it.
func applyLimits(ctx context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
	l, ns := rpc.LimitsOf(ctx, view, job.GetNamespace()), job.GetNamespace()
	if l == nil {
		return job, nil
	}
	err := securitykind.CheckJob(l, job)
	if err == nil && view.Job(ns, job.GetName()) == nil {
		err = resourcerules.CheckCount(securitykind.CountedJobs(view.Jobs(ns, "")), securitykind.MaxCount(l, "job"), "job", ns)
	}
	// The scheduler applies the limit on preemption itself, if the job records whose limits bind it.
	if view.FeatureLevel() >= securitykind.EgressPolicy.Since && (job.GetByTenant() || !rpc.IsTenant(ctx)) {
		return job, err
	}
	return securitykind.LimitPreemption(l, job), err
}

// shareWarnings announces the default quota that limitShare would set. A dry run does not know it.
func shareWarnings(ctx context.Context, view *state.View, namespace string) []string {
	first := projectpolicy.Of(view, namespace).FirstShare(rpc.IsTenant(ctx))
	if first == nil || view.Namespace(namespace).GetQuota() != nil {
		return nil
	}
	return []string{fmt.Sprintf("with this job, namespace %q gets a default quota (%g CPU threads, %d MiB of memory); the plan does not check it",
		namespace, float64(first.GetQuota().GetCpuMilli())/1000, first.GetQuota().GetMemoryMib())}
}

// limitRevert applies the limits to an automatic revert, with a tenant's rights if a tenant submitted the failed version
// or the older one, which may predate them. Only its owner changes an owned job, so it has no such submitter.
func (a *API) limitRevert(reverted *berthv1.Job) (*berthv1.Job, error) {
	if reverted.GetOwner() != "" {
		return reverted, nil
	}
	ctx, s := context.Background(), &feature.Submission{Op: feature.OpRevert, View: a.store.View(), Job: reverted}
	older := s.View.JobVersion(reverted.GetNamespace(), reverted.GetName(), reverted.GetRevertedTo())
	// An operator's recorded submission outweighs a guess about the older version's author.
	guessed := !feature.RecordsSubmitter(s.View, s.Stored()) && feature.IsTenantsVersion(s.View, older)
	if feature.IsTenantsVersion(s.View, s.Stored()) || older.GetByTenant() || guessed {
		ctx = rpc.WithCaller(ctx, &call{}) // the limits depend only on the lack of cluster-write
		s.Job = proto.CloneOf(reverted)
		s.Job.ByTenant = s.View.FeatureLevel() >= securitykind.EgressPolicy.Since
	}
	for _, step := range a.admission {
		if step.Phase != feature.Limit || step.On&s.Op == 0 {
			continue
		}
		if err := step.Run(ctx, s); err != nil {
			return nil, err
		}
	}
	return s.Job, nil
}
