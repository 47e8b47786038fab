package api

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxReason limits the reason of a scaling event, in bytes.
const maxReason = 1024

// ScaleJob changes the count of a group, within the bounds of the group's scaling block.
func (s jobService) ScaleJob(ctx context.Context, q *berthv1.ScaleJobRequest) (*berthv1.RegisterJobResponse, error) {
	if len(q.GetReason()) > maxReason {
		return nil, problem.New(problem.Invalid, "reason", "the reason has %d bytes; the limit is %d", len(q.GetReason()), maxReason)
	}
	stored := s.a.store.View().Job(rpc.NamespaceOf(q), q.GetJob())
	if g := scaledGroup(stored, q.GetGroup()); g.Autoscaled() && !stored.GetStopped() && !q.GetDryRun() {
		return s.scaleAutoscaled(ctx, q, g.GetName())
	}
	choose := func(view *state.View) (registration, error) {
		stored, err := findJob(view, rpc.NamespaceOf(q), q.GetJob())
		if err != nil {
			return registration{}, err
		}
		r := registration{stored: stored, updatedBy: stored.GetUpdatedBy(), scaling: &berthv1.ScalingEvent{Group: q.GetGroup(), Count: q.GetCount(), Reason: q.GetReason()}}
		if r.job, err = scale(stored, r.scaling); err == nil && r.scaling.GetCount() > r.scaling.GetPrevious() {
			sub := &feature.Submission{Op: feature.OpScale, DryRun: q.GetDryRun(), View: view, Job: r.job}
			err = s.a.admit(ctx, sub)
			r.job, r.warnings = sub.Job, sub.Warnings
		}
		return r, err
	}
	if q.GetDryRun() {
		return s.dryRun(ctx, choose)
	}
	return s.register(ctx, q.GetCheck(), q.GetCheckRevision(), choose)
}

// scale returns the job with a group's new count, and completes the scaling event.
func scale(stored *berthv1.Job, event *berthv1.ScalingEvent) (*berthv1.Job, error) {
	switch stored.GetType() {
	case berthv1.Job_system, berthv1.Job_sysbatch:
		return nil, problem.New(problem.Invalid, "count", "a %s job runs once on every node that fits", stored.GetType()).
			WithRemedy("use constraints to choose the nodes")
	}
	if stored.GetStopped() {
		return nil, errJobStopped(stored)
	}
	if stored.GetSlurm() != nil {
		return nil, problem.New(problem.Invalid, "count", "the counts of a Slurm job cannot change").WithRemedy("cancel elements with scancel, or submit another job with sbatch")
	}
	scaled := proto.CloneOf(stored)
	if event.GetGroup() == "" && len(scaled.GetGroups()) == 1 {
		event.Group = scaled.GetGroups()[0].GetName()
	}
	var names []string
	for _, g := range scaled.GetGroups() {
		names = append(names, g.GetName())
		if g.GetName() != event.GetGroup() {
			continue
		}
		if b := g.GetScaling(); b != nil && (event.GetCount() < b.GetMin() || event.GetCount() > b.GetMax()) {
			return nil, problem.New(problem.Invalid, "count", "group %q may have %d to %d instances, not %d", g.GetName(), b.GetMin(), b.GetMax(), event.GetCount()).
				WithRemedy("choose a count within the group's scaling block, or submit the job with other bounds")
		}
		event.Previous = g.DeclaredCount()
		g.Count = proto.Uint32(event.GetCount())
		return scaled, invalid(jobspec.Validate(scaled))
	}
	if event.GetGroup() == "" {
		return nil, problem.New(problem.Invalid, "group", "job %q has several groups", stored.GetName()).WithRemedy("specify %s", rpc.OrList(names))
	}
	return nil, problem.New(problem.NotFound, "group", "job %q has no group %q", stored.GetName(), event.GetGroup()).WithRemedy("use %s", rpc.OrList(names))
}

// keepCounts preserves the current count of each group that has a scaling block and no explicit
// count, so that berth job run does not undo berth job scale. The count is clamped to the scaling
// bounds. An autoscaled group keeps its count in any case.
func keepCounts(job, sent, stored *berthv1.Job) *berthv1.Job {
	var kept *berthv1.Job
	for i, g := range sent.GetGroups() {
		if g.Count != nil || g.GetScaling() == nil {
			continue
		}
		count := uint32(1)
		for _, old := range stored.GetGroups() {
			if old.GetName() == g.GetName() {
				count = old.DeclaredCount()
			}
		}
		if kept == nil {
			kept = proto.CloneOf(job)
		}
		kept.Groups[i].Count = proto.Uint32(min(max(count, g.GetScaling().GetMin()), g.GetScaling().GetMax()))
	}
	if kept != nil {
		job = kept
	}
	return withAutoscaledCounts(job, stored)
}

func (s jobService) ListScalingEvents(ctx context.Context, q *berthv1.ListScalingEventsRequest) (*berthv1.ListScalingEventsResponse, error) {
	ns := rpc.NamespaceOf(q)
	topics := []state.Topic{{Table: state.TableJobs, Key: state.JobKey(ns, q.GetJob())}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.ListScalingEventsResponse, error) {
		job, err := findJob(view, ns, q.GetJob())
		if err != nil {
			return nil, err
		}
		events := slices.Collect(view.ScalingEvents(ns, q.GetJob()))
		slices.SortStableFunc(events, func(a, b *berthv1.ScalingEvent) int { return cmp.Compare(b.GetCreateRevision(), a.GetCreateRevision()) })
		return &berthv1.ListScalingEventsResponse{Events: events, Decisions: s.a.features.Workload.Autoscaler.Decisions(job)}, nil
	})
}
