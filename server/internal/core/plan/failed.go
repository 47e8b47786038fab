package plan

import (
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
)

// Each retry of a failed job may cost a reload of the loop's state, so the delay doubles between
// these bounds.
const minFailureDelay, maxFailureDelay = 30 * time.Second, 30 * time.Minute

// failure records that a job caused a panic. The job is not evaluated until it changes, an
// evaluation is requested or retryAt has passed.
type failure struct {
	reason   string
	revision uint64 // of the state in which the panic happened
	delay    time.Duration
	retryAt  time.Time // zero once the job is being retried
}

// covers reports whether a spec is set aside. f and spec may be nil.
func (f *failure) covers(spec *berthv1.Job) bool {
	return f != nil && !f.retryAt.IsZero() && spec.GetSpecRevision() <= f.revision
}

// failJob sets a job aside after a panic.
func (r *recovery) failJob(view *state.View, key jobKey, cause error, now time.Time) {
	f := &failure{reason: problem.From(cause).Reason, revision: view.Revision(), delay: minFailureDelay}
	if last := r.failures[key]; last != nil && view.Job(key.namespace, key.name).GetSpecRevision() <= last.revision {
		f.delay = min(2*last.delay, maxFailureDelay)
	}
	f.retryAt = now.Add(f.delay)
	r.failures[key] = f
	r.log.Error("a job caused a scheduler panic; its evaluation fails", "namespace", key.namespace, "job", key.name, "error", cause, "retry_in", f.delay)
}

// skipFailed reports whether a job is set aside. If so, it records the failure, and stops the job's
// allocations if the job is stopped.
func (l *Loop) skipFailed(ctx context.Context, j *job, b *batch, now time.Time) bool {
	f := l.recovery.failures[j.key]
	if f == nil || f.retryAt.IsZero() {
		return false
	}
	spec := j.newest()
	requested := slices.ContainsFunc(j.evals, func(e *berthv1.Evaluation) bool { return e.GetCreateRevision() > f.revision })
	if requested || !f.covers(spec) || !now.Before(f.retryAt) {
		if f.retryAt = (time.Time{}); spec != nil {
			l.trackSpec(j, spec)
		}
		return false
	}
	if spec != nil && !spec.GetStopped() {
		l.schedule(j, f.retryAt, berthv1.Evaluation_timer)
		b.recordFailure(j, spec, berthv1.Evaluation_failed, f.reason)
		return true
	}
	l.stopFailed(ctx, j, b, spec, now)
	if spec != nil && (len(j.evals) > 0 || j.blockedEval != nil) {
		b.recordFailure(j, spec, berthv1.Evaluation_complete, "stopped without a full evaluation after an "+f.reason)
	}
	return true
}

// recordFailure stores the result for a job that is set aside, in place of its open evaluations.
func (b *batch) recordFailure(j *job, spec *berthv1.Job, status berthv1.Evaluation_Status, reason string) {
	eval := &berthv1.Evaluation{Namespace: j.key.namespace, Job: j.key.name, JobVersion: spec.GetVersion(),
		Trigger: j.trigger, Status: status, StatusReason: reason}
	switch n, stored := len(j.evals), j.blockedEval; {
	case n > 0:
		eval.Id, eval.Trigger = j.evals[n-1].GetId(), j.evals[n-1].GetTrigger()
	case stored == nil:
		eval.Id = b.newID()
	case stored.GetStatus() == status && stored.GetStatusReason() == reason:
		return
	default:
		eval.Id = stored.GetId()
	}
	j.work = &work{evals: j.evals}
	b.addEvaluation(j, eval)
	b.supersede(j, eval)
	j.work, j.evals, j.blockedEval = nil, nil, nil
	if status == berthv1.Evaluation_failed {
		j.blockedEval = eval
	}
}

// stopFailed stops a job without reading its groups, because the reconciler may be what panics.
// Unlike the reconciler, it ignores the order of a stateful group. spec is nil for a deleted job.
func (l *Loop) stopFailed(ctx context.Context, j *job, b *batch, spec *berthv1.Job, now time.Time) {
	result := reconcile.StopAll(l.view.AllocsByJob(j.key.namespace, j.key.name), l.view.Node)
	for _, c := range result.Changes {
		b.addChange(j, c)
	}
	switch {
	case !result.Over || spec == nil:
	case spec.GetStatus() != result.Status.Status:
		b.addStatus(j, &berthv1.JobStatusChange{Namespace: j.key.namespace, Job: j.key.name,
			Status: result.Status.Status, Reason: result.Status.Reason, SpecRevision: spec.GetSpecRevision()})
		j.requeue = true // a purge follows
	case spec.GetPurge():
		_ = panics.Catch(l.log, panics.Scheduler, func() { l.followUp(ctx, j, spec, &result, now) }) // the job stays, stopped
	}
}
