package reconcile

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// An allocation on a draining node is replaced: its successor is placed on another node, and the
// allocation stops at the same time. The instance is unavailable until the successor is up. The
// group's disruption budget limits how many instances may be unavailable. An instance that fits on
// no other node keeps running, unless the drain has StopInPlace. It then stops within the same budget,
// and is placed again when a node can run it.
//
// An instance that supports live migration is migrated (migrate.go) and stays available.
//
// Batch jobs are allowed to finish, and system jobs stop when nothing else is left on the node
// (system.go). At the deadline, all remaining allocations are stopped and replaced.

const (
	reasonDrained  = "its node is draining"
	reasonInPlace  = "its node is in maintenance, and no other node can run it"
	reasonDrainDue = "its node reached the drain deadline"
	// drainShare limits drains of a group without a disruption budget: one in drainShare
	// instances, but at least one, may be unavailable.
	drainShare = 4
	// defaultHealthyDeadline matches the default in the schema.
	defaultHealthyDeadline = 5 * time.Minute
	// healthReportGrace is the time allowed, after the healthy deadline, for the agent's report to
	// arrive.
	healthReportGrace = 5 * time.Second
)

// draining reports whether an allocation's node is being drained. A maintenance's job is exempt.
func (r *reconciler) draining(a *berthv1.Alloc) bool {
	node := r.Node(a.GetNodeId())
	return node.GetDrain() != nil && !node.MaintainedBy(r.Job.Maintenance())
}

// drainDue reports whether the drain's deadline has passed. If not, it schedules an evaluation for
// the deadline.
func (r *reconciler) drainDue(a *berthv1.Alloc) bool {
	deadline := r.Node(a.GetNodeId()).GetDrain().GetDeadline()
	if deadline == nil {
		return false
	}
	if r.Now.Before(deadline.AsTime()) {
		r.wake(deadline.AsTime())
		return false
	}
	return true
}

// stopAtDrainDeadline stops an allocation, after a checkpoint if its group has one.
func (r *reconciler) stopAtDrainDeadline(g *group, a *berthv1.Alloc) {
	r.stop(g, a, reasonDrainDue)
	if g.spec.GetCheckpoint() != nil {
		r.result.Changes[len(r.result.Changes)-1].StopCause = berthv1.Alloc_drain_deadline
	}
}

// drain replaces allocations on draining nodes and returns those that stay.
func (r *reconciler) drain(g *group, live []*berthv1.Alloc, count int) (stay []*berthv1.Alloc) {
	if !g.drained {
		return live
	}
	var leaving []*berthv1.Alloc
	for _, a := range live {
		switch {
		case !r.draining(a):
			stay = append(stay, a)
		case r.drainDue(a):
			r.stopAtDrainDeadline(g, a)
			r.ask(g, Ask{Index: a.GetIndex(), Previous: a})
		case r.toCompletion():
			stay = append(stay, a)
		case r.migratesLive(g, a):
			stay = append(stay, a)
		default:
			leaving = append(leaving, a)
		}
	}
	if len(leaving) == 0 {
		return stay
	}
	budget := r.disruptable(g, append(stay[:len(stay):len(stay)], leaving...), count)
	if budget > 0 && r.isGang(g) {
		budget = len(leaving) // a gang moves as a whole
	}
	stopping, moving := r.splitInPlace(leaving)
	for _, a := range slices.Concat(stopping, moving) {
		if r.inService(g, a) {
			if budget <= 0 {
				r.result.Rolling = true
				stay = append(stay, a)
				continue
			}
			budget--
		}
		if r.stopsInPlace(a) {
			r.stop(g, a, reasonInPlace)
			r.ask(g, Ask{Index: a.GetIndex(), Previous: a})
			continue
		}
		r.live++
		r.ask(g, Ask{Index: a.GetIndex(), Previous: a, Replaces: true, Moves: true, Stays: r.notMigratedReason(g, a)})
	}
	return stay
}

// stopsInPlace reports whether an allocation stops without waiting for its successor to fit.
func (r *reconciler) stopsInPlace(a *berthv1.Alloc) bool {
	return r.draining(a) && r.Node(a.GetNodeId()).GetDrain().GetStopInPlace()
}

// splitInPlace separates the allocations that stop in place. They get the budget first, because a
// successor that fits nowhere would hold its share indefinitely.
func (r *reconciler) splitInPlace(list []*berthv1.Alloc) (stopping, others []*berthv1.Alloc) {
	for _, a := range list {
		if r.stopsInPlace(a) {
			stopping = append(stopping, a)
		} else {
			others = append(others, a)
		}
	}
	return stopping, others
}

// disruptable returns how many available instances a drain may stop now. Instances that are
// unavailable for any other reason count against the budget.
func (r *reconciler) disruptable(g *group, live []*berthv1.Alloc, count int) int {
	maxUnavailable := max(1, count/drainShare)
	if g.spec.GetDisruption() != nil {
		maxUnavailable = scheduler.MaxUnavailable(g.spec, count)
	}
	up := 0
	for _, a := range live {
		if a.Dormant() || r.inService(g, a) {
			up++
		}
	}
	return maxUnavailable - max(0, count-up)
}

// inService reports whether an instance counts towards its group's disruption budget.
func (r *reconciler) inService(g *group, a *berthv1.Alloc) bool {
	return !a.GetStandby() && r.available(g, a)
}

// available reports whether an instance is available: it is running, is not being stopped and, if
// it has an update strategy, is healthy. A running instance whose health is still undecided after
// the deadline also counts as available.
func (r *reconciler) available(g *group, a *berthv1.Alloc) bool {
	if a.GetStatus() != berthv1.Alloc_running || a.Updating() || r.Told != nil && r.Told(a.GetId()) {
		return false
	}
	strategy := g.spec.GetUpdate()
	if strategy == nil {
		strategy = r.Job.GetUpdate()
	}
	if strategy == nil || a.GetHealth() != berthv1.Alloc_undecided {
		return a.GetHealth() != berthv1.Alloc_unhealthy
	}
	if r.unproven(a) && strategy.GetHealth() != "manual" {
		return false // the agent reports health, timed from the start of the tasks
	}
	deadline := defaultHealthyDeadline
	if d := strategy.GetHealthyDeadline(); d != nil {
		deadline = d.AsDuration()
	}
	decideBy := undecidedSince(a)
	for _, t := range a.GetTasks() { // the agent's deadline starts with the tasks
		if at := t.GetStartTime().AsTime(); t.GetStartTime() != nil && at.After(decideBy) {
			decideBy = at
		}
	}
	if decideBy = decideBy.Add(deadline + healthReportGrace); r.Now.Before(decideBy) {
		r.wake(decideBy)
		return false
	}
	return true
}

// unproven reports whether an instance runs a version whose rollout has not succeeded yet.
func (r *reconciler) unproven(a *berthv1.Alloc) bool {
	return r.deployment != nil && r.deployment.GetStatus() != berthv1.Deployment_successful && a.GetJobVersion() == r.Job.GetVersion()
}

// drainSystem stops a system job's instances on draining nodes that run nothing else, and returns
// those that stay.
func (r *reconciler) drainSystem(g *group, live []*berthv1.Alloc) (stay []*berthv1.Alloc) {
	if !g.drained {
		return live
	}
	for _, a := range live {
		switch {
		case !r.draining(a) || r.Node(a.GetNodeId()).GetDrain().GetIgnoreSystem():
			stay = append(stay, a)
		case r.drainDue(a):
			r.stopAtDrainDeadline(g, a)
		case r.toCompletion() || r.Occupied != nil && r.Occupied(a.GetNodeId()):
			stay = append(stay, a)
		default:
			r.stop(g, a, reasonDrained)
		}
	}
	return stay
}

// StopReason returns the reason for stopping the allocation that the ask replaces.
func (a *Ask) StopReason(spec *berthv1.Job) string {
	switch {
	case a.Stays != "":
		return reasonDrained + "; " + a.Stays
	case a.Wakes && a.Previous.Stopped():
		return reasonCannotStart
	case a.Wakes:
		return reasonCannotWake
	case a.Moves:
		return reasonDrained
	}
	return UpdatedReason(spec)
}
