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

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// activePoll is the time between the steps of an update, and idleDelay that between other steps.
	activePoll = time.Second
	idleDelay  = 10 * time.Second
	// maxListed bounds the jobs in a status.
	maxListed = 20
)

type sidecars struct {
	controllers.Leader
	writer Writer
	caches sync.Map // name of a sidecar to its *cache
}

// cache is kept between the steps of a sidecar.
type cache struct {
	refusals map[string]Refusal
	jobs     Tracker
	basis    basis
}

// basis identifies the inputs that affect the progress of every job.
type basis struct {
	specRevision           uint64
	start                  int64
	deleting, held, proven bool
}

func (s *sidecars) cacheOf(r *berthv1.Resource) *cache {
	c, _ := s.caches.LoadOrStore(r.GetName(), &cache{refusals: map[string]Refusal{}})
	return c.(*cache)
}

// Controller returns the controller of the kind sidecar.
func Controller(l controllers.Leader, w Writer) *controller.Controller[controller.Key] {
	s := &sidecars{Leader: l, writer: w}
	c := controllers.ForKind[*berthv1.Sidecar]{Kind: workloadkind.Sidecar, Name: "sidecar", Apply: s.apply, Cleanup: s.cleanup}.Controller(l)
	c.Sources = append(c.Sources, s.afterJobChanges)
	reconcile := c.Reconcile
	c.Reconcile = func(ctx context.Context, key controller.Key) (time.Duration, error) {
		again, err := reconcile(ctx, key)
		if l.Store.View().Resource(workloadkind.Sidecar.Ref("", key.Name)).GetDeleteTime() != nil {
			again = activePoll
		}
		return again, err
	}
	return c
}

// afterJobChanges adds all sidecars after a job, an allocation or a deployment has changed. It batches
// the changes for idleDelay, so that a new job does not cause a status write for each sidecar.
func (s *sidecars) afterJobChanges(ctx context.Context, add func(controller.Key)) {
	for ctx.Err() == nil {
		watch := s.Store.Watch(state.Topic{Table: state.TableJobs}, state.Topic{Table: state.TableAllocs}, state.Topic{Table: state.TableDeployments})
		for r := range s.Store.View().Resources(workloadkind.Sidecar.Name, "") {
			add(controller.Key{Name: r.GetName()})
		}
		select {
		case <-ctx.Done():
		case <-watch.C:
		}
		watch.Close()
		delay.Sleep(ctx, idleDelay)
	}
}

// step advances a sidecar's rollout, and returns its new status without the state.
func (s *sidecars) step(ctx context.Context, r *berthv1.Resource, spec *berthv1.Sidecar, now time.Time) (*berthv1.SidecarStatus, error) {
	old, deleting := workloadkind.SidecarStatus(r), r.GetDeleteTime() != nil
	next := &berthv1.SidecarStatus{Stable: old.GetStable(), Previous: old.GetPrevious(), StartTime: old.GetStartTime(), Failure: old.GetFailure()}
	changed := r.GetStatus().GetObservedGeneration() != r.GetGeneration()
	if changed {
		next.StartTime, next.Failure = timestamppb.New(now), ""
		s.caches.Delete(r.GetName())
	}
	kept := s.cacheOf(r)
	rollout := Rollout{
		Source: sidecarSource(r, spec), Writer: s.writer, MaxParallel: int(spec.GetMaxParallel()), Deadline: spec.GetProgressDeadline().AsDuration(),
		Start: next.GetStartTime().AsTime(), Proven: deleting || sameTasks(old.GetStable(), spec.GetTasks()), Resumed: changed, Refusals: kept.refusals, Jobs: &kept.jobs,
	}
	if b := (basis{r.GetSpecRevision(), rollout.Start.UnixNano(), deleting, rollout.Held, rollout.Proven}); b != kept.basis {
		kept.basis, kept.jobs = b, Tracker{}
	}
	if old.GetState() == workloadkind.SidecarCurrent && old.GetBlocked() == 0 && !deleting && !changed {
		rollout.Settled = r.GetModifyRevision()
	}
	err := rollout.Step(ctx, s.Store, now)
	record(next, rollout.Jobs)
	// If no job has the tasks, admission may refuse them, and with them every job that is submitted.
	if err == nil && !rollout.Proven && !rollout.Held && int(next.GetBlocked()) == len(rollout.Jobs.jobs) {
		if p, transient := rollout.probe(ctx, slices.Collect(rollout.Jobs.in(workloadkind.SidecarBlocked).All())); transient {
			next.Blocked, next.Queued = 0, next.GetBlocked()
		} else if p != nil {
			next.Failure = fmt.Sprintf("admission refuses its tasks in job %s/%s: %s", p.Job.GetNamespace(), p.Job.GetName(), shorten(p.Reason))
		}
	}
	return next, err
}

// shorten returns a reason for the status. A log entry must be valid UTF-8.
func shorten(reason string) string { return string([]rune(fmt.Sprintf("%.300s", reason))) }

func record(status *berthv1.SidecarStatus, t *Tracker) {
	count := func(state string) uint32 { return uint32(t.in(state).Len()) }
	status.Current, status.Queued, status.Blocked = count(workloadkind.SidecarCurrent), count(workloadkind.SidecarQueued), count(workloadkind.SidecarBlocked)
	status.Updating, status.Progress = count(workloadkind.SidecarUpdating)+count(workloadkind.SidecarFailed), fmt.Sprintf("%d/%d", status.GetCurrent(), len(t.jobs))
	for _, p := range t.first(workloadkind.SidecarFailed, 1) {
		status.Failure = cmp.Or(status.GetFailure(), fmt.Sprintf("job %s/%s: %s", p.Job.GetNamespace(), p.Job.GetName(), shorten(p.Reason)))
	}
	for _, state := range []string{workloadkind.SidecarFailed, workloadkind.SidecarUpdating, workloadkind.SidecarBlocked} {
		for _, p := range t.first(state, maxListed-len(status.GetJobs())) {
			status.Jobs = append(status.Jobs, &berthv1.SidecarJob{Namespace: p.Job.GetNamespace(), Job: p.Job.GetName(), State: state, Reason: shorten(p.Reason)})
		}
	}
}

func (s *sidecars) apply(ctx context.Context, r *berthv1.Resource, spec *berthv1.Sidecar, status *berthv1.ResourceStatus) (time.Duration, error) {
	next, err := s.step(ctx, r, spec, time.Now())
	if err != nil {
		return 0, err
	}
	var again time.Duration
	switch {
	case next.GetFailure() != "":
		next.State, status.Ready, status.Reason = workloadkind.SidecarFailed, false, "the update has stopped: "+next.GetFailure()
	case spec.GetPaused():
		next.State = workloadkind.SidecarPaused
	case next.GetUpdating()+next.GetQueued() > 0:
		next.State, status.Ready, status.Reason = workloadkind.SidecarUpdating, false, next.GetProgress()+" jobs are updated"
		again = activePoll
	default:
		if next.State = workloadkind.SidecarCurrent; !sameTasks(next.GetStable(), spec.GetTasks()) {
			next.Stable, next.Previous = spec.GetTasks(), next.GetStable()
		}
	}
	status.Details = resource.Encode(next)
	// The status is an input of the next step.
	if len(s.cacheOf(r).jobs.polled) > 0 || !proto.Equal(status.GetDetails(), r.GetStatus().GetDetails()) {
		again = cmp.Or(again, idleDelay)
	}
	return again, nil
}

// cleanup removes the tasks from the jobs that allow it. The others lose them when they are submitted again.
func (s *sidecars) cleanup(ctx context.Context, r *berthv1.Resource, spec *berthv1.Sidecar) error {
	status, err := s.step(ctx, r, spec, time.Now())
	if left := status.GetUpdating() + status.GetQueued(); err == nil && left > 0 {
		return controllers.Waiting(fmt.Sprintf("removing the tasks; jobs left: %d", left))
	}
	s.caches.Delete(r.GetName())
	return err
}

func sameTasks(a, b []*berthv1.Task) bool {
	return proto.Equal(&berthv1.Group{Tasks: a}, &berthv1.Group{Tasks: b})
}
