package api

import (
	"context"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/depends"
	"github.com/berthd/berth/server/internal/resourcerules"
	"github.com/berthd/berth/server/state"
)

// admissionStep refuses a canonical job, or returns it, changed if necessary. It does not modify its
// argument.
type admissionStep func(ctx context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error)

// admission lists the steps that follow acceptJob, in order. Run and plan share it. The
// caller's permissions for the job's content (authorizeJob) are checked on the result.
var admission = []admissionStep{
	refusing(checkNamespace),
	refusing(func(view *state.View, job *berthv1.Job) error {
		return resourcerules.CheckUnowned(view.Job(job.GetNamespace(), job.GetName()))
	}),
	refusing(checkResourceRefs),
	refusing(checkMetricsSources),
	refusing(checkAttachments),
	checkPhysicalAttachments,
	refusing(func(view *state.View, job *berthv1.Job) error { return depends.Check(view, job) }),
	func(ctx context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
		return job, checkClaim(ctx, view, job)
	},
	func(_ context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
		return resolveImages(view, job)
	},
	refusing(checkDrivers),
	refusing(checkVolumeContents),
	applyLimits,
}

// refusing returns a step that never changes the job.
func refusing(f func(*state.View, *berthv1.Job) error) admissionStep {
	return func(_ context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
		return job, f(view, job)
	}
}

// admit returns a job as the cluster would store it.
func admit(ctx context.Context, view *state.View, job *berthv1.Job) (_ *berthv1.Job, err error) {
	for _, step := range admission {
		if job, err = step(ctx, view, job); err != nil {
			return nil, err
		}
	}
	return job, nil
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
