package api

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/resourcerules"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/sidecar"
)

// coreAdmission returns the core's steps, which follow acceptJob.
func coreAdmission() []feature.Step {
	return []feature.Step{
		{Phase: feature.Prepare, On: feature.OpSubmit, Run: feature.Refusing(checkNamespace)},
		{Phase: feature.Prepare, On: feature.OpSubmit | feature.OpRevert, Run: authorizeSubmission},
		{Phase: feature.Prepare, On: feature.OpSubmit, Run: applyClusterDefaults},
		{Phase: feature.Prepare, On: feature.OpSubmit | feature.OpRevert, Run: keepDeferral},
		{Phase: feature.Validate, On: feature.OpSubmit | feature.OpRevert, Run: feature.Refusing(checkResourceRefs)},
		{Phase: feature.Validate, On: feature.OpSubmit, Run: func(ctx context.Context, s *feature.Submission) error { return checkClaim(ctx, s.View, s.Job) }},
		{Phase: feature.Limit, On: feature.OpSubmit | feature.OpRevert | feature.OpLaunch | feature.OpInject, Run: feature.Refusing(checkDrivers)},
		// Scaling must not replace the running instances, so it is refused if the job lacks these settings.
		{Phase: feature.Limit, On: feature.OpAny &^ (feature.OpScale | feature.OpAutoscale), Run: isolateContainers},
		{Phase: feature.Limit, On: feature.OpSubmit | feature.OpRevert, Run: confineNetworks},
		{Phase: feature.Limit, On: feature.OpInject, Run: func(_ context.Context, s *feature.Submission) error { return securitykind.CheckInjection(s.Job) }},
		{Phase: feature.Limit, On: feature.OpAny, Run: feature.Changing(applyLimits)},
		{Phase: feature.Limit, On: feature.OpSubmit | feature.OpRevert | feature.OpLaunch | feature.OpScale, Run: limitBatchJob},
		{Phase: feature.Finish, On: feature.OpSubmit, Run: keepUnchangedRun},
	}
}

// admit leaves in s.Job the job as the cluster would store it.
func (a *API) admit(ctx context.Context, s *feature.Submission) error {
	s.Rehearsal = a.rehearsal
	retry := *s
	err := a.runAdmission(ctx, s)
	if err == nil || s.Op == feature.OpInject {
		return err
	}
	// A submission keeps the stored injected tasks. If those are refused, the current ones may pass.
	if retry.Renew = sidecar.Refused(s.Job, err); len(retry.Renew) > 0 && s.Op&(feature.OpSubmit|feature.OpRevert) != 0 && s.Stored() != nil {
		*s = retry
		err = a.runAdmission(ctx, s)
	}
	return sidecar.Attribute(s.Job, err)
}

func (a *API) runAdmission(ctx context.Context, s *feature.Submission) error {
	for _, entry := range a.admission {
		if entry.On&s.Op == 0 {
			continue
		}
		if err := entry.Run(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// authorizeSubmission refuses a user's version of an owned job, and a job that needs capabilities which the
// caller lacks. The kind of an owner declares the capabilities for its jobs.
func authorizeSubmission(ctx context.Context, s *feature.Submission) error {
	if s.Owner != "" {
		return nil
	}
	if err := resourcerules.CheckUnowned(s.Stored()); err != nil {
		return err
	}
	return authorizeJob(ctx, s.Job)
}

// applyClusterDefaults applies the defaults that depend on the limits and on the stored job.
func applyClusterDefaults(ctx context.Context, s *feature.Submission) error {
	s.Job = securitykind.LimitDefaultPriority(rpc.LimitsOf(ctx, s.View, s.Job.GetNamespace()), s.Job, s.Sent)
	if s.Job.GetRestore() == nil {
		s.Job = keepCounts(s.Job, s.Sent, s.Stored())
		s.Warnings = append(s.Warnings, ignoredCounts(s.Sent, s.Stored())...)
	}
	return nil
}

// checkResourceRefs refuses a job that refers to a missing resource.
func checkResourceRefs(view *state.View, job *berthv1.Job) error {
	for _, kind := range resource.Kinds() {
		if info := kind.About(); info.UsedBy != nil {
			for _, name := range info.UsedBy(job) {
				if err := resourcerules.CheckUsable(view, info.Ref(job.GetNamespace(), name)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// keepUnchangedRun returns to the stored version of a batch job if only injected tasks differ,
// because a new version would run the job again.
func keepUnchangedRun(_ context.Context, s *feature.Submission) error {
	stored := s.Stored()
	batch := stored.GetType() == berthv1.Job_batch || stored.GetType() == berthv1.Job_sysbatch
	if !batch || stored.IsParent() || stored.GetStopped() || stored.Failed() {
		return nil
	}
	if own, old := s.Job.WithoutInjected(), stored.WithoutInjected(); (own != s.Job || old != stored) && sameSpec(own, old) {
		s.Job = proto.CloneOf(stored)
	}
	return nil
}
