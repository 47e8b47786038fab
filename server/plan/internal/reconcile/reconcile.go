package reconcile

import (
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/lineage"
)

// Input is everything that Reconcile reads.
type Input struct {
	// Job is the newest version, or nil if the job was deleted.
	Job *berthv1.Job
	// Deployment is the deployment of the newest version, or nil.
	Deployment *berthv1.Deployment
	// Stable returns the newest earlier version whose rollout succeeded, or nil. It may be nil.
	Stable func() *berthv1.Job
	// Version returns a stored version of the job, or nil.
	Version func(version uint64) *berthv1.Job
	// Allocs are all of the job's allocations, in any order.
	Allocs iter.Seq[*berthv1.Alloc]
	// Node returns a node, or nil if it was removed.
	Node func(id string) *berthv1.Node
	// Feasible returns the nodes that pass a group's static checks. It is called for system jobs.
	Feasible func(group *berthv1.Group) []string
	// Allows reports whether a node passes a group's static checks, whether or not it accepts new
	// allocations. It is called for in-place updates.
	Allows func(group *berthv1.Group, nodeID string) bool
	// Occupied reports whether a draining node has live allocations other than those of system
	// jobs. It may be nil.
	Occupied func(nodeID string) bool
	// Fences reports whether storage pools can cut off an allocation from all volumes that it writes
	// to. It may be nil.
	Fences func(*berthv1.Alloc) bool
	// Requests returns what allocations have served through load balancers since a time. It may be nil.
	Requests func(allocIDs []string, since time.Time) *berthv1.RequestCounts
	// Told reports whether a log entry in flight stops an allocation. It may be nil.
	Told func(allocID string) bool
	Now  time.Time

	// NoRestarts disables in-place restarts, because older servers would not reset an allocation's
	// health after one.
	NoRestarts bool
	// GangAttempts enables gangs that restart together. Older servers would not store their state.
	GangAttempts bool
	// OtherJob returns a job in the same namespace, or nil. It is called for depends_on.
	OtherJob func(name string) *berthv1.Job
	// Reinstates is set if all servers apply AllocChange.Reinstate.
	Reinstates bool

	// Listening is the time since which the leader has been able to receive heartbeats without
	// interruption.
	Listening time.Time
	// Turn returns a node's turn in a mass outage, or the zero Turn. It may be nil.
	Turn func(nodeID string) Turn
}

// Result lists the changes that bring a job to its desired state.
type Result struct {
	// Changes apply to existing allocations.
	Changes []*berthv1.AllocChange
	// Asks are the instances to be placed.
	Asks []Ask
	// Deployment is the updated deployment of the newest version, or nil if it is unchanged.
	Deployment *berthv1.Deployment
	// Revert is the version to resubmit because the newest version's rollout failed, or nil.
	Revert *berthv1.Job
	// Groups counts the changes for each group, in the order of the spec.
	Groups []*berthv1.GroupOutcome
	// Wake is the time of the next deadline or delay that changes the result. Zero means never.
	Wake time.Time
	// Status is the job's status if none of Asks is placed.
	Status Status
	// Rolling is set while older allocations wait to be replaced. The job must then be evaluated
	// again when a pending allocation starts.
	Rolling bool
	// Over is set if no allocation of the job can still be running.
	Over bool
	// Held counts the instances that are omitted from Asks because a predecessor may still be
	// running. The group's outcome in Groups contains the explanation.
	Held int
}

// Status is a job's status with a human-readable reason.
type Status struct {
	Status berthv1.Job_Status
	Reason string
}

// Ask is one instance to be placed, or several consecutive instances without predecessors.
type Ask struct {
	Group *berthv1.Group
	// Job is the older version that Group belongs to, or nil for the newest.
	Job   *berthv1.Job
	Index uint32
	// Count is the number of instances, starting at Index.
	Count int
	// Node is the required node for a system job's instance, or "".
	Node string
	// Previous is the allocation that the instance succeeds, or nil.
	Previous *berthv1.Alloc
	// Replaces is set if Previous is still running. It is stopped when the instance is placed.
	Replaces bool
	// Resizes is set if Previous should be resized in place, and replaced only if the new size
	// does not fit its node.
	Resizes bool
	// Incoming is set if the instance receives Previous by live migration (migrate.go).
	Incoming bool
	// Canary is set if the instance runs next to the old instance with its index.
	Canary bool
	// Moves is set if Previous is replaced because its node is draining.
	Moves bool
	// Stays is the reason why the VM of Previous was not migrated live, or "".
	Stays string
	// StopsFirst is set if Previous must exit before its successor is placed. It is stopped only
	// if the successor would then fit.
	StopsFirst bool
	// Provisional is set if Previous is on an unreachable node and will be kept if the node returns.
	// The instance then preempts nothing.
	Provisional bool
	// Preferred is the node to use if the instance fits there, or "".
	Preferred string
	// Penalised is a node to use only if no other fits, or "".
	Penalised string
	// Reschedules is the reschedule history for the new allocation.
	Reschedules []*timestamppb.Timestamp
	// Attempt is the attempt of a gang member, or 0.
	Attempt uint32
}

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
	reasonNotAllowed    = "its node does not fit version %d"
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
		g := &group{spec: spec, outcome: &berthv1.GroupOutcome{Group: spec.GetName()}}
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

// group holds the classified allocations of one group.
type group struct {
	spec    *berthv1.Group // nil if the group was removed from the job
	outcome *berthv1.GroupOutcome
	// live and unreachable are the wanted allocations on reachable and on unreachable nodes.
	live, unreachable []*berthv1.Alloc
	// exited are the allocations that exited on their own and have no successor.
	exited []*berthv1.Alloc
	// stopped maps each index to a stopped allocation of this version that has no successor.
	// `berth alloc stop` expects such an allocation to be replaced. An allocation that was stopped
	// with -reschedule is included whatever its version, and is replaced on another node.
	stopped map[uint32]*berthv1.Alloc
	// heads maps each index to the allocation that has its current disks. It is nil if the group
	// has no persistent disks.
	heads map[uint32]*berthv1.Alloc
	// ran marks the indexes at which an allocation has ever started, and so has written data.
	ran map[uint32]bool
	// drained is set if an allocation is on a draining node.
	drained bool
	// all holds every allocation of a stateful group, a gang that restarts together or an array.
	all []*berthv1.Alloc
	// missing counts the failed instances that are not replaced now.
	missing int
	// nodes are the feasible nodes of a system job, in order. positions indexes them by ID.
	nodes     []string
	positions map[string]int
	// rollout is the group's deployment state, or nil.
	rollout *rollout
	// base is the older version that ordinary instances are placed from, or nil for the newest.
	base *berthv1.Job
	// canary is set if the group has canaries.
	canary bool
	// wait caches the result of waitOf.
	wait *groupWait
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

// classify adds an allocation to its group's lists.
func (r *reconciler) classify(a *berthv1.Alloc) {
	g := r.groups[a.GetGroup()]
	if g == nil {
		g = &group{outcome: &berthv1.GroupOutcome{Group: a.GetGroup()}}
		r.groups[a.GetGroup()] = g
	}
	a = r.enforceDeadline(g, a)
	g.canary = g.canary || a.GetCanary()
	if g.keepsDisks() {
		g.heads[a.GetIndex()] = lineage.Later(g.heads[a.GetIndex()], a)
		g.ran[a.GetIndex()] = g.ran[a.GetIndex()] || a.Ran()
	}
	if g.spec.GetStateful() != nil || r.restartsTogether(g) || g.spec.GetMaxParallel() > 0 {
		g.all = append(g.all, a)
	}
	if a.TimedOut() {
		r.classifyTimedOut(g, a)
		return
	}
	if a.GetDesired() == berthv1.Alloc_evict && a.GetNextAlloc() == "" && r.isGang(g) && !r.restartsTogether(g) {
		r.evicted = append(r.evicted, a)
	}
	if !a.Wanted() && a.GetNextAlloc() == "" && a.GetDesiredReason() != reasonKeptOld && (a.GetJobVersion() == r.Job.GetVersion() || a.GetMoved()) {
		if other := g.stopped[a.GetIndex()]; other == nil || other.GetCreateRevision() < a.GetCreateRevision() {
			if g.stopped == nil {
				g.stopped = map[uint32]*berthv1.Alloc{}
			}
			g.stopped[a.GetIndex()] = a
		}
	}
	switch {
	case a.Ended():
		if a.Wanted() && a.GetNextAlloc() == "" && a.MovedTo() == "" {
			g.exited = append(g.exited, a)
		}
	case a.Terminal(): // lost: already replaced, or not needed
	case !a.Wanted() || a.MovedTo() != "": // stopping
		if r.nodeUp(a) {
			r.live++
		} else {
			r.change(a, lost(r.lostReason(a)))
		}
	default:
		node := r.Node(a.GetNodeId())
		g.drained = g.drained || node.GetDrain() != nil
		if isUp(node) {
			g.live = append(g.live, a)
		} else {
			g.unreachable = append(g.unreachable, a)
		}
	}
}

// nodeUp reports whether an allocation's node is reachable. A node that has not contacted a new
// leader yet counts as reachable during the grace period.
func (r *reconciler) nodeUp(a *berthv1.Alloc) bool { return isUp(r.Node(a.GetNodeId())) }

func isUp(n *berthv1.Node) bool {
	return n != nil && n.GetStatus() != berthv1.Node_down && n.GetStatus() != berthv1.Node_disconnected
}

// lostReason returns the reason for losing an allocation on an unreachable node.
func (r *reconciler) lostReason(a *berthv1.Alloc) string {
	if r.Node(a.GetNodeId()) == nil {
		return reasonNodeGone
	}
	return reasonNodeDown
}

// stopAll stops every allocation.
func (r *reconciler) stopAll() {
	reason := reasonJobStopped
	if r.Job.IsParent() && !r.Job.GetStopped() {
		reason = reasonParent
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
