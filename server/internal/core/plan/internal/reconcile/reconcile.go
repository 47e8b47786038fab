package reconcile

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/lineage"
)

// Human-readable reasons for stopping an allocation, and for a job's status.
const (
	reasonJobStopped    = "the job is stopped"
	reasonParent        = "the job now runs as scheduled or dispatched child jobs"
	reasonGroupGone     = "its group was removed from the job"
	reasonCount         = "the group was scaled down"
	reasonDuplicate     = lineage.ReasonDuplicate
	reasonUpdated       = "replaced by version %d"
	reasonNodeDown      = "its node is down"
	reasonNodeGone      = "its node was removed"
	reasonNodeAway      = "its node is disconnected"
	reasonStoppedAway   = "its node is down, and its agent has stopped it by now (on_disconnect.stop_after)"
	reasonMayRun        = reasonNodeAway + ": it may keep running until the node reconnects or is removed, or the allocation is force-stopped"
	reasonLeaseDecides  = "its node is down; a successor takes over its disks when their lease expires or is released"
	reasonReplaced      = "replaced while its node was disconnected"
	reasonKeptOld       = lineage.ReasonKeptOld
	statusScheduled     = "waiting for the next scheduled run"
	statusPaused        = "its schedule is paused"
	statusParameterized = "waiting to be dispatched"
)

// Reconcile compares a job with its allocations and returns the changes to make. It is pure and
// idempotent: once a result has been applied, the next one is empty.
func Reconcile(in Input) Result {
	r := newReconciler(in)
	if r.wantsNoAllocs() {
		r.stopAll()
		return r.finish()
	}
	if status, blocked := r.blockedByJobs(); blocked {
		result := r.finish()
		result.Status = status
		return result
	}
	r.wakeAtPeriodEnd()
	r.deploy()
	deferred := r.requeueGangs()
	for _, spec := range r.groupOrder() {
		g, firstAsk := r.groups[spec.GetName()], len(r.result.Asks)
		switch {
		case deferred[spec.GetName()]:
		case r.decided:
			r.stopAfterResult(g)
		case r.restartsTogether(g):
			r.reconcileGang(g)
		case r.perNode():
			r.reconcileSystem(g)
		default:
			r.reconcileInstances(g)
			r.limitParallel(g, firstAsk)
		}
		r.noteResult(g)
	}
	r.recordDeployment()
	return r.finish()
}

// newReconciler classifies a job's allocations by group and state.
func newReconciler(in Input) *reconciler {
	r := &reconciler{Input: in, groups: map[string]*group{}}
	for _, spec := range in.Job.GetGroups() {
		g := &group{spec: spec, standby: int(in.Job.StandbyOf(spec)), outcome: &berthv1.GroupOutcome{Group: spec.GetName()}}
		if in.Job.KeepsDisks(spec.GetName()) {
			g.heads, g.ran = map[uint32]*berthv1.Alloc{}, map[uint32]bool{}
		}
		r.groups[spec.GetName()] = g
		r.result.Groups = append(r.result.Groups, g.outcome)
	}
	for a := range in.Allocs {
		if a.GetIncoming() && !a.Ran() {
			r.incoming.list = append(r.incoming.list, a)
			continue
		}
		r.classify(a)
	}
	r.classifyIncoming()
	for _, g := range r.groups {
		g.sortAllocs()
	}
	return r
}

// reconciler holds the state of one Reconcile call.
type reconciler struct {
	Input
	result Result
	groups map[string]*group
	// live counts the allocations that may be running after the result is applied.
	live     int
	failed   int // instances that failed permanently
	waiting  int // instances that wait for a delay or for placement
	updates  map[updateKey]step
	incoming migrations
	// evicted are the preempted gang members that have no successor.
	evicted []*berthv1.Alloc
	// deployment is the updated deployment of the job's version, or nil.
	deployment *berthv1.Deployment
	// decided is set once the job's result group has finished.
	decided bool
	// reason describes a gang that is between attempts, and gangFailure one that has failed
	// permanently.
	reason, gangFailure string
}

// perNode reports whether the job runs one instance on every node.
func (r *reconciler) perNode() bool {
	t := r.Job.GetType()
	return t == berthv1.Job_system || t == berthv1.Job_sysbatch
}

// toCompletion reports whether instances run to completion.
func (r *reconciler) toCompletion() bool {
	t := r.Job.GetType()
	return t == berthv1.Job_batch || t == berthv1.Job_sysbatch
}

// wantsNoAllocs reports whether the job should have no allocations: it is deleted, stopped, a
// parent, or a finished batch job, whose allocations may already have been garbage-collected.
func (r *reconciler) wantsNoAllocs() bool {
	return r.Job == nil || r.Job.GetStopped() || r.Job.IsParent() || r.toCompletion() && r.Job.GetStatus() == berthv1.Job_dead
}

// stopAll stops every allocation.
func (r *reconciler) stopAll() {
	reason := reasonJobStopped
	if r.Job.IsParent() && !r.Job.GetStopped() {
		reason = reasonParent
	} else if idle := r.Job.GetIdleGpus(); idle.GetStopped() {
		reason = idle.Summary()
	}
	for _, name := range r.groupNames() {
		g := r.groups[name]
		if g.spec.GetStateful() != nil {
			r.stopLast(g, g.live, reason)
		} else {
			for _, a := range g.live {
				r.stop(g, a, reason)
			}
		}
		for _, a := range g.unreachable {
			r.markLost(g, a)
		}
	}
}

// groupNames returns the sorted names of all groups, including removed ones.
func (r *reconciler) groupNames() []string {
	names := make([]string, 0, len(r.groups))
	for name := range r.groups {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// finish stops the allocations of removed groups and completes the result.
func (r *reconciler) finish() Result {
	if !r.wantsNoAllocs() {
		for _, name := range r.groupNames() {
			g := r.groups[name]
			if g.spec != nil {
				continue
			}
			for _, a := range g.live {
				r.stop(g, a, reasonGroupGone)
			}
			for _, a := range g.unreachable {
				r.markLost(g, a)
			}
		}
	}
	r.result.Over = r.live == 0
	r.result.Status = r.status()
	return r.result
}
