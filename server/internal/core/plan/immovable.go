package plan

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Immovable simulates a drain of each ready node, one at a time. It calls found for each allocation
// that would delay the drain, or that is a VM and would restart. It changes nothing.
func Immovable(ctx context.Context, view *state.View, now time.Time, found func(a *berthv1.Alloc, reason string)) error {
	d := newDrainSimulation(view, now)
	fleet := d.binder.fleet
	for n := range view.Nodes("") {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if n.IsMachine() || n.GetStatus() != berthv1.Node_ready {
			continue
		}
		draining := proto.CloneOf(n)
		draining.Eligibility = berthv1.Node_ineligible
		_, _ = fleet.UpsertNode(draining) // a node with an invalid inventory accepts nothing
		for a := range view.AllocsByNode(n.GetId()) {
			if reason := d.move(a, n); reason != "" {
				found(a, reason)
			}
		}
		d.trial.Undo()
		_, _ = fleet.UpsertNode(n)
	}
	return nil
}

type drainSimulation struct {
	view   *state.View
	binder binder
	trial  *scheduler.Trial
	groups map[scheduler.GroupKey]*scheduler.Group
}

func newDrainSimulation(view *state.View, now time.Time) *drainSimulation {
	fleet := fleetOf(view, now)
	return &drainSimulation{
		view: view, binder: binder{view: view, fleet: fleet, now: now}, groups: map[scheduler.GroupKey]*scheduler.Group{},
		trial: newOccupancy(func() *state.View { return view }).trial(fleet),
	}
}

// move places an allocation's successor. It returns why the allocation cannot move without harm, or "".
func (d *drainSimulation) move(a *berthv1.Alloc, n *berthv1.Node) string {
	job := d.view.Job(a.GetNamespace(), a.GetJob())
	g := job.GroupNamed(a.GetGroup())
	switch {
	case g == nil || !a.Wanted() || a.Terminal() || job.GetType() == berthv1.Job_system || job.Maintenance() != "":
		return ""
	case job.GetType() != berthv1.Job_service:
		return "a drain waits for the batch job to finish"
	}
	live := d.migratesLive(job, a, n)
	disrupts := !live && !a.Stopped()
	if disrupts && g.GetDisruption() != nil && scheduler.MaxUnavailable(g, int(g.GetCount())) == 0 {
		return "its disruption budget allows no instance to stop"
	}
	switch placed, follows, err := d.place(job, a, live); {
	case err != nil:
		return "its job has an invalid spec"
	case !placed && len(g.GetVolumes()) > 0 && !follows:
		return "no other node has its volumes and enough free capacity"
	case !placed:
		return "it fits on no other node"
	case disrupts && slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return t.GetDriver() == "qemu" }):
		return "the VM cannot migrate live"
	}
	return ""
}

func (d *drainSimulation) migratesLive(job *berthv1.Job, a *berthv1.Alloc, n *berthv1.Node) bool {
	return reconcile.MigrationObstacle(job, job.GroupNamed(a.GetGroup()), a, n) == nil && reconcile.DriverObstacle(job, a) == nil
}

// place reports whether an allocation's successor fits on another node, and whether a local volume
// would follow it.
func (d *drainSimulation) place(job *berthv1.Job, a *berthv1.Alloc, live bool) (placed, follows bool, err error) {
	g := job.GroupNamed(a.GetGroup())
	key := scheduler.GroupKey{Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup()}
	if d.groups[key] == nil {
		compiled, err := compileGroup(d.view, job, g, false)
		if err != nil {
			return false, false, err
		}
		d.groups[key] = compiled
	}
	group := d.groups[key]
	if a.Stopped() {
		if group, err = compileStopped(d.view, job, g); err != nil {
			return false, false, err
		}
	}
	group = group.Succeeding(scheduler.PredecessorOf(a, d.view.Node(a.GetNodeId()), live))
	if usesPools(d.view, a.GetNamespace(), g) {
		// A local volume that follows a drain is bound like one that migrates.
		follows = a.Stopped() || slices.ContainsFunc(a.GetAssignment().GetVolumes(), func(v *berthv1.VolumeGrant) bool {
			return volumerules.Find(d.view, v.GetNamespace(), v.GetName()).GetSpec().GetFollow()
		})
		group = d.binder.bind(group, &reconcile.Ask{Group: g, Index: a.GetIndex(), Previous: a, Replaces: true, Incoming: live || follows}, nil)
	}
	d.trial.TakeOut(a)
	return len(d.trial.Place(&scheduler.Ask{Group: group, Count: 1, Silent: true})) > 0, follows, nil
}
