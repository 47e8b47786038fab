package sidecar

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/controller"
	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/controllers"
)

const (
	activePoll = time.Second
	idlePoll   = 10 * time.Second
	// maxListed bounds the jobs in a status.
	maxListed = 20
)

type sidecars struct {
	controllers.Leader
	writer   Writer
	refusals sync.Map // name of a sidecar to its Rollout.Refusals
}

// Controller returns the controller of the kind sidecar.
func Controller(l controllers.Leader, w Writer) *controller.Controller[controller.Key] {
	s := &sidecars{Leader: l, writer: w}
	c := controllers.ForKind[*berthv1.Sidecar]{Kind: resource.Sidecar, Name: "sidecar", Apply: s.apply, Cleanup: s.cleanup}.Controller(l)
	reconcile := c.Reconcile
	c.Reconcile = func(ctx context.Context, key controller.Key) (time.Duration, error) {
		again, err := reconcile(ctx, key)
		if l.Store.View().Resource(resource.Sidecar.Ref("", key.Name)).GetDeleteTime() != nil {
			again = activePoll
		}
		return again, err
	}
	return c
}

// step advances a sidecar's rollout, and returns its new status without the state.
func (s *sidecars) step(ctx context.Context, r *berthv1.Resource, spec *berthv1.Sidecar, now time.Time) (*berthv1.SidecarStatus, error) {
	old, deleting := resource.SidecarStatus(r), r.GetDeleteTime() != nil
	next := &berthv1.SidecarStatus{Stable: old.GetStable(), Previous: old.GetPrevious(), StartTime: old.GetStartTime(), Failure: old.GetFailure()}
	changed := r.GetStatus().GetObservedGeneration() != r.GetGeneration()
	if changed {
		next.StartTime, next.Failure = timestamppb.New(now), ""
		s.refusals.Delete(r.GetName())
	}
	refusals, _ := s.refusals.LoadOrStore(r.GetName(), map[string]Refusal{})
	rollout := Rollout{
		Source: sidecarSource(r, spec), Writer: s.writer, MaxParallel: int(spec.GetMaxParallel()), Deadline: spec.GetProgressDeadline().AsDuration(),
		Start: next.GetStartTime().AsTime(), Proven: deleting || sameTasks(old.GetStable(), spec.GetTasks()), Resumed: changed, Refusals: refusals.(map[string]Refusal),
	}
	if old.GetState() == resource.SidecarCurrent && old.GetBlocked() == 0 && !deleting && !changed {
		rollout.Settled = r.GetModifyRevision()
	}
	all, err := rollout.Step(ctx, s.Store.View(), now)
	for _, p := range all {
		record(next, p)
	}
	// If no job has the tasks, admission may refuse them, and with them every job that is submitted.
	if err == nil && !rollout.Proven && !rollout.Held && int(next.GetBlocked()) == len(all) {
		if p, transient := rollout.probe(ctx, all); transient {
			next.Blocked, next.Queued = 0, next.GetBlocked()
		} else if p != nil {
			next.Failure = fmt.Sprintf("admission refuses its tasks in job %s/%s: %s", p.Job.GetNamespace(), p.Job.GetName(), shorten(p.Reason))
		}
	}
	order := []string{resource.SidecarFailed, resource.SidecarUpdating, resource.SidecarBlocked}
	slices.SortStableFunc(next.Jobs, func(a, b *berthv1.SidecarJob) int {
		return slices.Index(order, a.GetState()) - slices.Index(order, b.GetState())
	})
	next.Jobs, next.Progress = next.Jobs[:min(len(next.Jobs), maxListed)], fmt.Sprintf("%d/%d", next.GetCurrent(), len(all))
	return next, err
}

// shorten returns a reason for the status. A log entry must be valid UTF-8.
func shorten(reason string) string { return string([]rune(fmt.Sprintf("%.300s", reason))) }

func record(status *berthv1.SidecarStatus, p *Progress) {
	reason := shorten(p.Reason)
	switch p.State {
	case resource.SidecarCurrent:
		status.Current++
		return
	case resource.SidecarQueued:
		status.Queued++
		return
	case resource.SidecarBlocked:
		status.Blocked++
	case resource.SidecarFailed:
		status.Failure = cmp.Or(status.GetFailure(), fmt.Sprintf("job %s/%s: %s", p.Job.GetNamespace(), p.Job.GetName(), reason))
		fallthrough
	default:
		status.Updating++
	}
	status.Jobs = append(status.Jobs, &berthv1.SidecarJob{Namespace: p.Job.GetNamespace(), Job: p.Job.GetName(), State: p.State, Reason: reason})
}

func (s *sidecars) apply(ctx context.Context, r *berthv1.Resource, spec *berthv1.Sidecar, status *berthv1.ResourceStatus) (time.Duration, error) {
	next, err := s.step(ctx, r, spec, time.Now())
	if err != nil {
		return 0, err
	}
	again := idlePoll
	switch {
	case next.GetFailure() != "":
		next.State, status.Ready, status.Reason = resource.SidecarFailed, false, "the update has stopped: "+next.GetFailure()
	case spec.GetPaused():
		next.State = resource.SidecarPaused
	case next.GetUpdating()+next.GetQueued() > 0:
		next.State, status.Ready, status.Reason = resource.SidecarUpdating, false, next.GetProgress()+" jobs are updated"
		again = activePoll
	default:
		if next.State = resource.SidecarCurrent; !sameTasks(next.GetStable(), spec.GetTasks()) {
			next.Stable, next.Previous = spec.GetTasks(), next.GetStable()
		}
	}
	status.Details = resource.Encode(next)
	return again, nil
}

// cleanup removes the tasks from the jobs that allow it. The others lose them when they are submitted again.
func (s *sidecars) cleanup(ctx context.Context, r *berthv1.Resource, spec *berthv1.Sidecar) error {
	status, err := s.step(ctx, r, spec, time.Now())
	if left := status.GetUpdating() + status.GetQueued(); err == nil && left > 0 {
		return controllers.Waiting(fmt.Sprintf("removing the tasks; jobs left: %d", left))
	}
	s.refusals.Delete(r.GetName())
	return err
}

func sameTasks(a, b []*berthv1.Task) bool {
	return proto.Equal(&berthv1.Group{Tasks: a}, &berthv1.Group{Tasks: b})
}
