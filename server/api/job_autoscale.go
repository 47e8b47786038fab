package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
	"github.com/berthd/berth/server/internal/workload/autoscale"
	"github.com/berthd/berth/server/state"
)

func (a *API) initAutoscaler(store *telemetry.Store) {
	a.telemetry = cmp.Or(store, telemetry.New())
	a.autoscaler = autoscale.New(autoscale.Config{
		Store: a.store, Telemetry: a.telemetry, Decrypt: a.keyring.Decrypt, Log: a.logger,
		Scale: func(ctx context.Context, job *berthv1.Job, event *berthv1.ScalingEvent) error {
			_, err := a.scaleInPlace(ctx, opAutoscale, job, event)
			return err
		},
	})
	a.registry.MustRegister(a.autoscaler)
}

// RunAutoscaler scales groups until ctx is cancelled. Only the leader calls it.
func (a *API) RunAutoscaler(ctx context.Context) { a.autoscaler.Run(ctx) }

// scaleInPlace commits the counts in an event without a job version, and returns the evaluation.
func (a *API) scaleInPlace(ctx context.Context, op operation, job *berthv1.Job, event *berthv1.ScalingEvent) (*berthv1.Evaluation, error) {
	event.Namespace, event.Job, event.Previous = job.GetNamespace(), job.GetName(), job.GroupNamed(event.GetGroup()).GetCount()
	if event.GetCount() > event.GetPrevious() {
		scaled := proto.CloneOf(job)
		if g := scaled.GroupNamed(event.GetGroup()); g != nil {
			g.Count = new(event.GetCount())
		}
		if err := a.admit(ctx, &submission{op: op, view: a.store.View(), job: scaled}); err != nil {
			return nil, err
		}
		if err := a.limitShare(ctx, job.GetNamespace()); err != nil {
			return nil, err
		}
	}
	eval := newEvaluation(job, berthv1.Evaluation_job_changed)
	_, err := a.propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_GroupScaled{GroupScaled: &berthv1.GroupScaled{Event: event, SpecRevision: job.GetSpecRevision(), Evaluation: eval}}
	})
	return eval, err
}

// scaledGroup returns the group that a ScaleJob request names, or nil.
func scaledGroup(job *berthv1.Job, name string) *berthv1.Group {
	if name == "" && len(job.GetGroups()) == 1 {
		return job.GetGroups()[0]
	}
	return job.GroupNamed(name)
}

// scaleAutoscaled sets a count from which the autoscaler continues.
func (s jobService) scaleAutoscaled(ctx context.Context, q *berthv1.ScaleJobRequest, group string) (*berthv1.RegisterJobResponse, error) {
	for try := 1; ; try++ {
		job, err := findJob(s.a.store.View(), namespaceOf(q), q.GetJob())
		if err != nil {
			return nil, err
		}
		if q.GetCheck() && job.GetSpecRevision() != q.GetCheckRevision() {
			return nil, revisionConflict(job.GetName(), q.GetCheckRevision(), job.GetSpecRevision())
		}
		scaling := job.GroupNamed(group).GetScaling()
		if b := autoscale.NewCalendar(scaling).At(time.Now()); scaling != nil && (q.GetCount() < b.Min || q.GetCount() > b.Max) {
			return nil, problem.New(problem.Invalid, "count", "group %q may have %d to %d instances%s, not %d", group, b.Min, b.Max, b.During(), q.GetCount()).
				WithRemedy("choose a count within these bounds, or submit the job with other bounds")
		}
		eval, err := s.a.scaleInPlace(ctx, opScale, job, &berthv1.ScalingEvent{Group: group, Count: q.GetCount(), Reason: q.GetReason()})
		if problem.Is(err, problem.Conflict) && try < registerAttempts {
			continue
		} else if err != nil {
			return nil, err
		}
		return &berthv1.RegisterJobResponse{
			EvaluationId: eval.GetId(), Version: job.GetVersion(), SpecRevision: job.GetSpecRevision(),
			Warnings: []string{fmt.Sprintf("group %q is autoscaled, so the count can rise immediately and drop after %s; to keep it, change min and max",
				group, autoscale.FormatDuration(autoscale.Stabilization(scaling)))},
		}, nil
	}
}

// withAutoscaledCounts returns a job whose autoscaled groups have the stored counts. It does not
// modify its arguments.
func withAutoscaledCounts(job, stored *berthv1.Job) *berthv1.Job {
	if slices.ContainsFunc(job.GetGroups(), (*berthv1.Group).Autoscaled) {
		job = proto.CloneOf(job)
		job.KeepCounts(stored)
	}
	return job
}

// ignoredCounts warns about explicit counts that the autoscaler's counts override.
func ignoredCounts(sent, stored *berthv1.Job) (warnings []string) {
	for _, g := range sent.GetGroups() {
		if old := stored.GroupNamed(g.GetName()); g.Autoscaled() && g.Count != nil && old != nil && old.GetCount() != g.GetCount() {
			warnings = append(warnings, fmt.Sprintf("group %q: count = %d is ignored, because the group is autoscaled and has %d instances; remove count",
				g.GetName(), g.GetCount(), old.GetCount()))
		}
	}
	return warnings
}

// checkMetricsSources refuses a job that queries a source which its namespace may not use.
func checkMetricsSources(view *state.View, job *berthv1.Job) error {
	for _, g := range job.GetGroups() {
		if t := g.GetScaling().Target(berthv1.MetricPrometheus); t != nil {
			if _, err := autoscale.SourceFor(view, job.GetNamespace(), t.SourceName()); err != nil {
				return err
			}
		}
	}
	return nil
}
