package plan

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/drain"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Remaining is an allocation that a drain has yet to move or stop.
type Remaining struct {
	Alloc *berthv1.Alloc
	// Unplaceable is set if no other node can run the instance, and Crowded if only their other work prevents it.
	Unplaceable, Crowded bool
	// Live is set if the drain migrates the instance live, or will try to.
	Live bool
	// Volume describes the local volume that binds an unplaceable instance to its node, or is "".
	Volume string
	// Waits is why the allocation may not stop now, as a phrase that follows its name, or "".
	Waits string
}

// DrainSurvey explains the drains in one view. It changes nothing.
type DrainSurvey struct {
	view  *state.View
	now   time.Time
	check func() *Check
}

// NewDrainSurvey returns a DrainSurvey.
func NewDrainSurvey(view *state.View, now time.Time) *DrainSurvey {
	return &DrainSurvey{view: view, now: now, check: sync.OnceValue(func() *Check { return NewCheck(view, now).Recover(false) })}
}

// Remaining returns the allocations of a node that are not stopping, except those of system jobs. If the node is not
// draining yet, the work of the nodes that are leaving goes first.
func (s *DrainSurvey) Remaining(ctx context.Context, nodeID string) (left []Remaining, _ error) {
	node := proto.CloneOf(s.view.Node(nodeID))
	var first []string
	if node.GetDrain() == nil {
		first, node.Drain = Leaving(s.view, nodeID), &berthv1.Drain{}
	}
	node.Drain.StopInPlace = true
	simulated := sync.OnceValues(func() (*simulator.Outcome, error) {
		defer s.check().Mark()()
		if _, err := s.check().Apply(ctx, Hypothesis{Drain: first}); err != nil {
			return nil, err
		}
		return s.check().Drain(ctx, nodeID)
	})
	outlooks := map[*berthv1.Job]*outlook{}
	for a := range s.view.AllocsByNode(nodeID) {
		job := s.view.Job(a.GetNamespace(), a.GetJob())
		if job.GroupNamed(a.GetGroup()) == nil || !a.Wanted() || a.Terminal() || job.GetType() == berthv1.Job_system || node.MaintainedBy(job.Maintenance()) {
			continue
		}
		if job.GetType() != berthv1.Job_service {
			left = append(left, Remaining{Alloc: a, Waits: "is a batch job, which runs to completion"})
			continue
		}
		outcome, err := simulated()
		if err != nil {
			return nil, err
		}
		if outlooks[job] == nil {
			outlooks[job] = s.outlookOf(job, node)
		}
		left = append(left, s.explain(a, job, node, outlooks[job], outcome))
	}
	return left, nil
}

// Rescued returns a service's allocation on a node that is down, which waits for capacity and would restart on
// another node if that were in service. It returns nil if there is none.
func (s *DrainSurvey) Rescued(ctx context.Context, nodeID string) (*berthv1.Alloc, error) {
	if !slices.ContainsFunc(slices.Collect(s.view.Nodes("")), (*berthv1.Node).Silent) {
		return nil, nil
	}
	defer s.check().Mark()()
	outcome, err := s.check().Apply(ctx, Hypothesis{Wake: []string{nodeID}, Waiting: true})
	if err != nil {
		return nil, err
	}
	for _, r := range outcome.Restarts {
		a := r.Previous
		lost := a != nil && s.view.Node(a.GetNodeId()).Silent()
		if lost && r.Alloc.GetNodeId() == nodeID && s.view.Job(a.GetNamespace(), a.GetJob()).GetType() == berthv1.Job_service {
			return a, nil
		}
	}
	return nil, nil
}

// outlook describes the allocations of a job, by ID.
type outlook struct {
	mayStop, migrating map[string]bool
	failedMigrations   map[string]int
}

// outlookOf reconciles a job as if node replaced the stored one.
func (s *DrainSurvey) outlookOf(job *berthv1.Job, node *berthv1.Node) *outlook {
	o := &outlook{map[string]bool{}, map[string]bool{}, map[string]int{}}
	for next := range s.view.AllocsByJob(job.GetNamespace(), job.GetName()) {
		if next.GetIncoming() && next.Terminal() {
			o.failedMigrations[next.GetPreviousAlloc()]++
		} else if next.GetIncoming() {
			o.migrating[next.GetPreviousAlloc()] = true
		}
	}
	in := input(s.view, s.check().rules.fleet, detachedJob(s.view, job), job, s.now)
	in.FitsInPlace = nil
	in.Node = func(id string) *berthv1.Node {
		if id == node.GetId() {
			return node
		}
		return s.view.Node(id)
	}
	for _, c := range reconcile.Reconcile(in).Changes {
		if c.Desired != nil && c.GetDesired() == berthv1.Alloc_stop {
			o.mayStop[c.GetAllocId()] = true
		}
	}
	return o
}

// explain returns the record of a service's allocation, given the outcome of its node's drain.
func (s *DrainSurvey) explain(a *berthv1.Alloc, job *berthv1.Job, node *berthv1.Node, o *outlook, outcome *simulator.Outcome) Remaining {
	r := Remaining{Alloc: a, Live: o.migrating[a.GetId()]}
	if r.Live {
		return r
	}
	obstacle := reconcile.DriverObstacle(job, a)
	r.Live = obstacle == nil && reconcile.MigrationObstacle(job, job.GroupNamed(a.GetGroup()), a, node) == nil &&
		o.failedMigrations[a.GetId()] < reconcile.MaxMigrationAttempts
	if i := slices.IndexFunc(outcome.Casualties, func(c simulator.Casualty) bool { return c.Alloc.GetId() == a.GetId() }); i >= 0 {
		cause := outcome.Casualties[i].Cause
		if !a.Stopped() && !s.hasFollower(a) {
			r.Volume = s.localVolume(a)
		}
		r.Unplaceable, r.Crowded = cause != simulator.Policy || r.Volume != "", cause.Fixable()
	}
	switch {
	case o.mayStop[a.GetId()] || r.Live && !r.Unplaceable:
	case obstacle != nil && obstacle.Kind == problem.Conflict:
		r.Waits = "may not stop: " + obstacle.Reason
	default:
		r.Waits = "waits for its disruption budget (disruption.max_unavailable)"
	}
	return r
}

// hasFollower reports whether a volume of an allocation has the setting follow.
func (s *DrainSurvey) hasFollower(a *berthv1.Alloc) bool {
	return slices.ContainsFunc(a.GetAssignment().GetVolumes(), func(v *berthv1.VolumeGrant) bool {
		return volumerules.Find(s.view, v.GetNamespace(), v.GetName()).GetSpec().GetFollow()
	})
}

// localVolume describes a volume of an allocation that is stored on its node, or returns "".
func (s *DrainSurvey) localVolume(a *berthv1.Alloc) string {
	for _, v := range a.GetAssignment().GetVolumes() {
		if v.GetPool() == "" || volumerules.Find(s.view, v.GetNamespace(), v.GetName()).GetNodeId() == a.GetNodeId() {
			return v.Describe()
		}
	}
	return ""
}

// AwaitedDisks returns the terminated allocations on a draining node whose disks have yet to move.
func AwaitedDisks(view *state.View, node *berthv1.Node) []*berthv1.Alloc {
	return drain.AwaitedDisks(view, node)
}
