package api

import (
	"context"
	"fmt"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/resourcerules"
	"github.com/berthd/berth/server/internal/rpc"
	"github.com/berthd/berth/server/internal/workload/share"
	"github.com/berthd/berth/server/state"
)

// isolateContainers is the admission step that gives containers the isolation that the limits require.
func isolateContainers(ctx context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
	return resource.LimitContainers(rpc.LimitsOf(ctx, view, job.GetNamespace()), job), nil
}

// applyLimits is the admission step for a namespace's limits. Every call that adds work uses it.
func applyLimits(ctx context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
	l, ns := rpc.LimitsOf(ctx, view, job.GetNamespace()), job.GetNamespace()
	if l == nil {
		return job, nil
	}
	err := resource.CheckJob(l, job)
	if err == nil && view.Job(ns, job.GetName()) == nil {
		err = resourcerules.CheckCount(resource.CountedJobs(view.Jobs(ns, "")), resource.MaxCount(l, "job"), "job", ns)
	}
	return resource.LimitPreemption(l, job), err
}

// shareWarnings announces the default quota that limitShare would set. A dry run does not know it.
func shareWarnings(ctx context.Context, view *state.View, namespace string) []string {
	first := share.First(view, namespace, rpc.LimitsOf(ctx, view, namespace))
	if first == nil {
		return nil
	}
	return []string{fmt.Sprintf("with this job, namespace %q gets a default quota (%g CPU threads, %d MiB of memory); the plan does not check it",
		namespace, float64(first.GetQuota().GetCpuMilli())/1000, first.GetQuota().GetMemoryMib())}
}
