package reconcile

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/lineage"
)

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
	// with -reschedule is included whatever its version, and is replaced on another node. A stopped
	// VM's is always included, because its local volumes move only with a successor. So is that of a
	// VM on volumes, whose successor inherits its hardware.
	stopped map[uint32]*berthv1.Alloc
	// heads maps each index to the allocation that has its current disks. It is nil if the group
	// has no persistent disks.
	heads map[uint32]*berthv1.Alloc
	// ran marks the indexes at which an allocation has ever started, and so has written data.
	ran map[uint32]bool
	// drained is set if an allocation is on a draining node.
	drained bool
	// all holds every allocation of a stateful group, a gang that restarts together, an array or a Slurm job.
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
	// held caches the result of reconciler.held.
	held *bool
	// power maps each index to its instance's latest power state. It is nil if no instance has one.
	power map[uint32]*berthv1.Power
	// standby is the number of standby instances, and standbyAsked the number of asks for them.
	standby, standbyAsked int
}

// awaitsSuccessor reports whether an allocation belongs in group.stopped.
func (r *reconciler) awaitsSuccessor(g *group, a *berthv1.Alloc) bool {
	switch {
	case a.GetNextAlloc() != "" || a.GetDesiredReason() == reasonKeptOld:
		return false
	case a.Wanted(): // a change to a failed VM replaces it without a reschedule
		return a.GetStatus() == berthv1.Alloc_failed && r.continuesVM(g, a)
	}
	return a.GetJobVersion() == r.Job.GetVersion() || a.GetMoved() || a.Stopped() || r.continuesVM(g, a)
}

// classify adds an allocation to its group's lists.
func (r *reconciler) classify(a *berthv1.Alloc) {
	g := r.groups[a.GetGroup()]
	if g == nil {
		g = &group{outcome: &berthv1.GroupOutcome{Group: a.GetGroup()}}
		r.groups[a.GetGroup()] = g
	}
	a = r.enforcePeriod(g, r.enforceDeadline(g, a))
	g.canary = g.canary || a.GetCanary()
	g.notePower(a)
	if g.keepsDisks() {
		g.heads[a.GetIndex()] = lineage.Later(g.heads[a.GetIndex()], a)
		g.ran[a.GetIndex()] = g.ran[a.GetIndex()] || a.Ran()
	}
	if g.spec.GetStateful() != nil || r.restartsTogether(g) || g.spec.GetMaxParallel() > 0 || r.Job.GetSlurm() != nil {
		g.all = append(g.all, a)
	}
	if a.TimedOut() {
		r.classifyTimedOut(g, a)
		return
	}
	if a.GetDesired() == berthv1.Alloc_evict && a.GetNextAlloc() == "" && r.isGang(g) && !r.restartsTogether(g) {
		r.evicted = append(r.evicted, a)
	}
	if r.awaitsSuccessor(g, a) {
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
