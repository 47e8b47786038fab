// Package timeshare decides which side of a time share has the turn.
//
// The turn is stored in the groups of both sides, and one log entry changes all of them. A new leader therefore
// continues where the old one stopped, and a job that is deleted takes its membership with it. The reconciler puts a
// resting group on standby, and the plan loop moves the grants (scheduler.TimeShare). Package workload runs it.
package timeshare

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
	"github.com/berthd/berth/server/internal/workload/autoscale"
)

var kind = workloadkind.TimeShare

// Service is the controller of time shares, and implements TimeShareService.
type Service struct {
	berthv1.UnimplementedTimeShareServiceServer
	Leader    func() controllers.Leader
	Telemetry *telemetry.Store
	// Demand returns the requests to a group's services.
	Demand func(*state.View, *berthv1.Job, *berthv1.Group, time.Time) autoscale.Demand
}

// Run switches time shares until ctx is cancelled.
func (s *Service) Run(ctx context.Context) {
	leader, start := s.Leader(), time.Now()
	c := controllers.ForKind[*berthv1.TimeShare]{
		Kind: kind, Name: "time-share", Cleanup: s.cleanup,
		Apply: func(ctx context.Context, r *berthv1.Resource, spec *berthv1.TimeShare, status *berthv1.ResourceStatus) (time.Duration, error) {
			return s.apply(ctx, r, spec, status, start)
		},
	}.Controller(leader)
	c.Sources = append(c.Sources, s.watchDemand,
		controllers.FeedOf(leader.Store, kind.Name, []state.Table{state.TableJobs, state.TableAllocs, state.TableServices}, s.addAffected))
	c.Run(ctx)
}

func (s *Service) addAll(namespace string, add func(controller.Key)) {
	for r := range s.Leader().Store.View().Resources(kind.Name, namespace) {
		add(controller.Key{Namespace: namespace, Name: r.GetName()})
	}
}

func (s *Service) watchDemand(ctx context.Context, add func(controller.Key)) {
	s.Telemetry.WatchDemand(ctx, func(service telemetry.Service) { s.addAll(service.Namespace, add) })
}

// addAffected adds the time shares that a change of a job, an allocation or a service instance concerns.
func (s *Service) addAffected(c *state.Change, add func(controller.Key)) {
	var name string
	switch c.Table {
	case state.TableJobs:
		before, _ := c.Before().(*berthv1.Job)
		after, _ := c.Item().(*berthv1.Job)
		changed := before.GetSpecRevision() != after.GetSpecRevision() || !before.SameCounts(after)
		if job := cmp.Or(after, before); changed && job.GetParent() == "" && job.GetSlurm() == nil {
			s.addAll(c.Namespace, add) // the job may be about to join one
		}
		name = after.GetName()
	case state.TableAllocs:
		if _, after := c.Allocs(); after.Exists() {
			name = after.Job()
		}
	default:
		before, _ := c.Before().(*berthv1.ServiceInstance)
		after, _ := c.Item().(*berthv1.ServiceInstance)
		name = cmp.Or(after, before).GetJob()
	}
	for _, g := range s.Leader().Store.View().Job(c.Namespace, name).GetGroups() {
		if m := g.GetTimeShare(); m != nil {
			add(controller.Key{Namespace: c.Namespace, Name: m.GetName()})
		}
	}
}

// apply stores the turn that is due. start is when this server became the leader.
func (s *Service) apply(ctx context.Context, r *berthv1.Resource, spec *berthv1.TimeShare, status *berthv1.ResourceStatus, start time.Time) (time.Duration, error) {
	view, now := s.Leader().Store.View(), time.Now()
	t := observe(view, r, spec)
	if spec.GetOnDemand() {
		for _, side := range t.sides {
			for _, m := range side.members {
				side.demand = side.demand.Plus(s.Demand(view, m.job, m.group, now))
			}
		}
	}
	plan := planAt(spec, now)
	d := decide(t, plan, now, start)
	if d.turn != t.turn || t.outdated() {
		// After a conflict, the change that caused it has queued the time share again.
		if err := s.commit(ctx, t, d.turn); err != nil && !problem.IsStale(err) {
			return 0, err
		}
		view = s.Leader().Store.View()
		t = observe(view, r, spec)
	}
	details, reason := describe(view, t, d, plan)
	status.Details, status.Ready, status.Reason = resource.Encode(details), reason == "", reason
	if d.again.IsZero() {
		return 0, nil
	}
	return max(time.Until(d.again), time.Millisecond), nil
}

// cleanup returns all groups to service.
func (s *Service) cleanup(ctx context.Context, r *berthv1.Resource, _ *berthv1.TimeShare) error {
	t := &share{resource: r}
	t.findJoined(s.Leader().Store.View().Jobs(r.GetNamespace(), ""))
	return s.commit(ctx, t, &berthv1.TimeShareTurn{})
}

// commit stores a turn in the members of a time share, and removes it from the other groups.
func (s *Service) commit(ctx context.Context, t *share, turn *berthv1.TimeShareTurn) error {
	r := t.resource
	cmd := &berthv1.TimeShareChanged{
		Namespace: r.GetNamespace(), Name: r.GetName(), SpecRevision: r.GetSpecRevision(),
		Turn: &berthv1.TimeShareTurn{
			Side: turn.GetSide(), StartTime: turn.GetStartTime(), Reason: turn.GetReason(), HeldUntil: turn.GetHeldUntil(), Sequence: t.turn.GetSequence() + 1,
		},
	}
	for _, m := range t.joined {
		cmd.Jobs = append(cmd.Jobs, m.job.GetName())
	}
	for _, side := range t.sides {
		for _, m := range side.members {
			cmd.Jobs = append(cmd.Jobs, m.job.GetName())
			cmd.Members = append(cmd.Members, &berthv1.TimeShareChanged_Member{Job: m.job.GetName(), JobId: m.job.GetCreateRevision(), Group: m.group.GetName(), Side: side.name})
		}
	}
	if cmd.Jobs = slices.Compact(slices.Sorted(slices.Values(cmd.Jobs))); len(cmd.Jobs) == 0 {
		return nil
	}
	return controllers.Commit(ctx, s.Leader().Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_TimeShareChanged{TimeShareChanged: cmd} })
}
