package plan

import (
	"time"

	"google.golang.org/protobuf/proto"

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
	// Unplaceable is set if no other node can run the instance.
	Unplaceable bool
	// Live is set if the drain migrates the instance live, or will try to.
	Live bool
	// Volume describes the local volume that binds an unplaceable instance to its node, or is "".
	Volume string
	// Waits is why the allocation may not stop now, as a phrase that follows its name, or "".
	Waits string
}

// DrainSurvey explains the drains in one view. It changes nothing.
type DrainSurvey struct {
	view *state.View
	now  time.Time
	sim  *drainSimulation // created when it is first needed
}

// NewDrainSurvey returns a DrainSurvey.
func NewDrainSurvey(view *state.View, now time.Time) *DrainSurvey {
	return &DrainSurvey{view: view, now: now}
}

// Remaining returns the allocations of a draining node that are not stopping, except those of system jobs.
func (s *DrainSurvey) Remaining(nodeID string) (left []Remaining) {
	node := proto.CloneOf(s.view.Node(nodeID))
	if node.GetDrain() == nil {
		return nil
	}
	node.Drain.StopInPlace = true
	outlooks := map[*berthv1.Job]*outlook{}
	for a := range s.view.AllocsByNode(nodeID) {
		job := s.view.Job(a.GetNamespace(), a.GetJob())
		if job.GroupNamed(a.GetGroup()) == nil || !a.Wanted() || a.Terminal() || job.GetType() == berthv1.Job_system || node.MaintainedBy(job.Maintenance()) {
			continue
		}
		r := Remaining{Alloc: a}
		if job.GetType() != berthv1.Job_service {
			r.Waits = "is a batch job, which runs to completion"
		} else {
			if s.sim == nil {
				s.sim = newDrainSimulation(s.view, s.now)
			}
			if outlooks[job] == nil {
				outlooks[job] = s.outlookOf(job, node)
			}
			s.explain(&r, job, node, outlooks[job])
		}
		left = append(left, r)
	}
	if s.sim != nil {
		s.sim.trial.Undo()
	}
	return left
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
	in := input(s.view, s.sim.binder.fleet, detachedJob(s.view, job), job, s.now)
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

// explain completes the record of a service's allocation.
func (s *DrainSurvey) explain(r *Remaining, job *berthv1.Job, node *berthv1.Node, o *outlook) {
	a := r.Alloc
	if r.Live = o.migrating[a.GetId()]; r.Live {
		return
	}
	r.Live = s.sim.migratesLive(job, a, node) && o.failedMigrations[a.GetId()] < reconcile.MaxMigrationAttempts
	placed, follows, err := s.sim.place(job, a, r.Live)
	if err != nil {
		r.Waits = "has an invalid job spec"
		return
	}
	if r.Unplaceable = !placed; !placed && !follows {
		r.Volume = s.localVolume(a)
	}
	switch obstacle := reconcile.DriverObstacle(job, a); {
	case o.mayStop[a.GetId()] || placed && r.Live:
	case obstacle != nil && obstacle.Kind == problem.Conflict:
		r.Waits = "may not stop: " + obstacle.Reason
	default:
		r.Waits = "waits for its disruption budget (disruption.max_unavailable)"
	}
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
