package api

import (
	"context"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/resourcerules"
	"github.com/berthd/berth/server/internal/workload/depends"
	"github.com/berthd/berth/server/internal/workload/sidecar"
	"github.com/berthd/berth/server/state"
)

// operation is a set of the ways in which a job version is created or work is added.
type operation uint8

const (
	opSubmit    operation = 1 << iota // run, apply, plan and restore
	opRevert                          // a user's revert to a stored version
	opLaunch                          // a dispatch, a forced run or a maintenance's run, which copies the parent's admitted spec
	opScale                           // a user raises a count
	opAutoscale                       // the autoscaler raises a count
	opInject                          // a controller updates the injected tasks of a stored job

	opAny = ^operation(0)
)

// submission is a canonical job on its way through admission.
type submission struct {
	op operation
	// dryRun is set if the job is only planned.
	dryRun bool
	view   *state.View
	// job is shared, so a step that changes it replaces it with a copy.
	job *berthv1.Job
	// sent is the job as the client wrote it. It is set for opSubmit.
	sent *berthv1.Job
	// source is the source whose injected tasks are updated. It is set for opInject.
	source string
	// renew lists the sources whose tasks in the stored version admission has refused.
	renew    []string
	warnings []string
}

// stored returns the job's current version, or nil.
func (s *submission) stored() *berthv1.Job { return s.view.Job(s.job.GetNamespace(), s.job.GetName()) }

// admissionStep refuses or changes a submission. It runs on the leader before the log entry is
// proposed, and may use the network.
type admissionStep func(a *API, ctx context.Context, s *submission) error

// admission lists the steps that follow acceptJob, in order, with the operations that they apply to.
// Steps that change the job precede those that apply policy to it.
var admission = []struct {
	on   operation
	step admissionStep
}{
	{opSubmit, refusing(checkNamespace)},
	{opSubmit | opRevert, func(_ *API, _ context.Context, s *submission) error { return resourcerules.CheckUnowned(s.stored()) }},
	{opSubmit | opRevert, func(_ *API, ctx context.Context, s *submission) error { return authorizeJob(ctx, s.job) }},
	{opSubmit, (*API).applyClusterDefaults},
	{opSubmit | opRevert, (*API).injectTasks},
	{opSubmit | opRevert, refusing(checkResourceRefs)},
	{opSubmit, refusing(checkMetricsSources)},
	{opSubmit, refusing(checkAttachments)},
	{opSubmit, changing(checkPhysicalAttachments)},
	{opSubmit, refusing(func(view *state.View, job *berthv1.Job) error { return depends.Check(view, job) })},
	{opSubmit, func(_ *API, ctx context.Context, s *submission) error { return checkClaim(ctx, s.view, s.job) }},
	{opSubmit, changing(func(_ context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
		return resolveImages(view, job)
	})},
	{opSubmit | opRevert | opInject, changing(pinStoreImages)},
	{opSubmit | opRevert | opLaunch | opInject, refusing(checkDrivers)},
	{opSubmit, refusing(checkVolumeContents)},
	{opAny, changing(applyLimits)},
	{opSubmit | opRevert | opLaunch | opInject, (*API).checkImages},
	{opSubmit | opRevert | opLaunch | opScale, (*API).callWebhooks},
	{opSubmit, (*API).keepUnchangedRun},
}

// admit leaves in s.job the job as the cluster would store it.
func (a *API) admit(ctx context.Context, s *submission) error {
	retry := *s
	err := a.runAdmission(ctx, s)
	if err == nil || s.op == opInject {
		return err
	}
	// A submission keeps the stored injected tasks. If those are refused, the current ones may pass.
	if retry.renew = sidecar.Refused(s.job, err); len(retry.renew) > 0 && s.op&(opSubmit|opRevert) != 0 && s.stored() != nil {
		*s = retry
		err = a.runAdmission(ctx, s)
	}
	return sidecar.Attribute(s.job, err)
}

func (a *API) runAdmission(ctx context.Context, s *submission) error {
	for _, entry := range admission {
		if entry.on&s.op == 0 {
			continue
		}
		if err := entry.step(a, ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// refusing returns a step that never changes the job.
func refusing(f func(*state.View, *berthv1.Job) error) admissionStep {
	return func(_ *API, _ context.Context, s *submission) error { return f(s.view, s.job) }
}

// changing returns a step that replaces the job with the result of f.
func changing(f func(context.Context, *state.View, *berthv1.Job) (*berthv1.Job, error)) admissionStep {
	return func(_ *API, ctx context.Context, s *submission) error {
		job, err := f(ctx, s.view, s.job)
		if err == nil {
			s.job = job
		}
		return err
	}
}

// applyClusterDefaults applies the defaults that depend on the limits and on the stored job.
func (*API) applyClusterDefaults(ctx context.Context, s *submission) error {
	s.job = resource.LimitDefaultPriority(limitsOf(ctx, s.view, s.job.GetNamespace()), s.job, s.sent)
	if s.job.GetRestore() == nil {
		s.job = keepCounts(s.job, s.sent, s.stored())
		s.warnings = append(s.warnings, ignoredCounts(s.sent, s.stored())...)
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
