package api

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/workload/autoscale"
)

// scaleInPlace commits the counts in an event without a job version, and returns the evaluation and the
// warnings of admission.
func (a *API) scaleInPlace(ctx context.Context, op feature.Operation, job *berthv1.Job, event *berthv1.ScalingEvent) (_ *berthv1.Evaluation, warnings []string, _ error) {
	event.Namespace, event.Job, event.Previous = job.GetNamespace(), job.GetName(), job.GroupNamed(event.GetGroup()).GetCount()
	if event.GetCount() > event.GetPrevious() {
		scaled := proto.CloneOf(job)
		if g := scaled.GroupNamed(event.GetGroup()); g != nil {
			g.Count = new(event.GetCount())
		}
		sub := &feature.Submission{Op: op, View: a.store.View(), Job: scaled}
		if err := a.admit(ctx, sub); err != nil {
			return nil, nil, err
		}
		if err := a.backend.LimitShare(ctx, job.GetNamespace()); err != nil {
			return nil, nil, err
		}
		warnings = sub.Warnings
	}
	eval := rpc.NewEvaluation(job, berthv1.Evaluation_job_changed)
	_, err := a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_GroupScaled{GroupScaled: &berthv1.GroupScaled{Event: event, SpecRevision: job.GetSpecRevision(), Evaluation: eval}}
	})
	return eval, warnings, err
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
		job, err := findJob(s.a.store.View(), rpc.NamespaceOf(q), q.GetJob())
		if err != nil {
			return nil, err
		}
		if q.GetCheck() && job.GetSpecRevision() != q.GetCheckRevision() {
			return nil, problem.Stale("job", job.GetName(), q.GetCheckRevision(), job.GetSpecRevision())
		}
		scaling := job.GroupNamed(group).GetScaling()
		if b := autoscale.NewCalendar(scaling).At(time.Now()); scaling != nil && (q.GetCount() < b.Min || q.GetCount() > b.Max) {
			return nil, problem.New(problem.Invalid, "count", "group %q may have %d to %d instances%s, not %d", group, b.Min, b.Max, b.During(), q.GetCount()).
				WithRemedy("choose a count within these bounds, or submit the job with other bounds")
		}
		eval, warnings, err := s.a.scaleInPlace(ctx, feature.OpScale, job, &berthv1.ScalingEvent{Group: group, Count: q.GetCount(), Reason: q.GetReason()})
		if problem.Is(err, problem.Conflict) && try < registerAttempts {
			continue
		} else if err != nil {
			return nil, err
		}
		return &berthv1.RegisterJobResponse{
			EvaluationId: eval.GetId(), Version: job.GetVersion(), SpecRevision: job.GetSpecRevision(),
			Warnings: append(warnings, fmt.Sprintf("group %q is autoscaled, so the count can rise immediately and drop after %s; to keep it, change min and max",
				group, autoscale.FormatDuration(autoscale.Stabilization(scaling)))),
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
