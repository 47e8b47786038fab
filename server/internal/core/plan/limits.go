package plan

import (
	"cmp"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// limitPreemption returns a job with preempt = false if the current limits of its namespace forbid
// preemption. The limit is not stored in the job, so that lifting it also affects waiting jobs.
func limitPreemption(view *state.View, spec *berthv1.Job) *berthv1.Job {
	return securitykind.LimitPreemption(securitykind.LimitsFor(view.Resource, spec.GetNamespace(), spec.GetByTenant()), spec)
}

// limitsKey selects the limits that bind a job.
type limitsKey struct {
	namespace string
	tenant    bool
}

// limitsCache holds the decoded limits of namespaces. A value may be nil.
type limitsCache map[limitsKey]*berthv1.Limits

// preempts reports whether a job's spec, its limits and the scheduler's configuration allow preemption.
func (l *Loop) preempts(spec *berthv1.Job) bool { return l.quotas.limits.preempts(l.view, spec) }

func (c limitsCache) preempts(view *state.View, spec *berthv1.Job) bool {
	key := limitsKey{spec.GetNamespace(), spec.GetByTenant()}
	limits, ok := c[key]
	if !ok {
		limits = securitykind.LimitsFor(view.Resource, key.namespace, key.tenant)
		c[key] = limits
	}
	return securitykind.AllowsPreemption(limits) && preempts(spec, view.SchedulerConfig())
}

// applyLimitsChange retries the blocked jobs whose limits or caps may have changed.
func (l *Loop) applyLimitsChange(c *state.Change, now time.Time) {
	before, _ := c.Before().(*berthv1.Resource)
	after, _ := c.Item().(*berthv1.Resource)
	namespace := ""
	switch r := cmp.Or(after, before); {
	case before.GetSpecRevision() == after.GetSpecRevision():
		return
	case r.GetKind() == securitykind.Limits.Name:
		namespace = r.GetName()
	case r.GetKind() != securitykind.DefaultLimits.Name && r.GetKind() != fleetkind.NodePool.Name:
		return
	}
	clear(l.quotas.limits)
	clear(l.caps.byScope)
	l.caps.current = false
	l.wakeWhere(now, namespace, func(j *job) bool {
		j.explained = time.Time{} // the old explanation may name a limit
		return true
	})
}
