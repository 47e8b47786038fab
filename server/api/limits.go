package api

import (
	"cmp"
	"context"
	"fmt"
	"iter"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/resourcerules"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/workload/share"
	"github.com/berthd/berth/server/state"
)

// limitsOf returns the limits that apply to the caller in a namespace, or nil.
func limitsOf(ctx context.Context, view *state.View, namespace string) *berthv1.Limits {
	return resource.LimitsFor(view.Resource, namespace, permissionsOf(ctx).Missing(acl.ClusterWrite) != 0)
}

// checkCount refuses one more object of a kind if its namespace has reached the limit.
func checkCount[T any](ctx context.Context, view *state.View, kind, namespace string, existing iter.Seq[T]) error {
	return resourcerules.CheckCount(existing, resource.MaxCount(limitsOf(ctx, view, namespace), kind), kind, namespace)
}

// checkUnsizedVolume refuses a volume without a size if the limits forbid those.
func checkUnsizedVolume(ctx context.Context, view *state.View, namespace string) error {
	if l := limitsOf(ctx, view, namespace); l != nil && l.UnsizedVolumes != nil && !l.GetUnsizedVolumes() {
		return problem.New(problem.Denied, "size", "namespace %q allows only volumes with a size", namespace).WithRemedy("give a size, such as -size 10GiB")
	}
	return nil
}

// applyLimits is the admission step for a namespace's limits. Every call that adds work uses it.
func applyLimits(ctx context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
	l, ns := limitsOf(ctx, view, job.GetNamespace()), job.GetNamespace()
	if l == nil {
		return job, nil
	}
	err := cmp.Or(resource.CheckJob(l, job), checkInstanceVolumes(view, l, job))
	if err == nil && view.Job(ns, job.GetName()) == nil {
		err = resourcerules.CheckCount(resource.CountedJobs(view.Jobs(ns, "")), resource.MaxCount(l, "job"), "job", ns)
	}
	return resource.LimitPreemption(l, job), err
}

// shareWarnings announces the default quota that limitShare would set. A dry run does not know it.
func shareWarnings(ctx context.Context, view *state.View, namespace string) []string {
	first := share.First(view, namespace, limitsOf(ctx, view, namespace))
	if first == nil {
		return nil
	}
	return []string{fmt.Sprintf("with this job, namespace %q gets a default quota (%g CPU threads, %d MiB of memory); the plan does not check it",
		namespace, float64(first.GetQuota().GetCpuMilli())/1000, first.GetQuota().GetMemoryMib())}
}

// limitShare gives a namespace its default quota before the caller adds work to it.
func (a *API) limitShare(ctx context.Context, namespace string) (err error) {
	view := a.store.View()
	if first := share.First(view, namespace, limitsOf(ctx, view, namespace)); first != nil {
		_, err = a.propose(ctx, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_DefaultQuotaSet{DefaultQuotaSet: first} })
	}
	return err
}
