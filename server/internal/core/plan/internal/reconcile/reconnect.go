package reconcile

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// resolveReconnected chooses between a replaced allocation whose node has reconnected and its
// successor. unreported maps a successor's ID to its predecessor if the predecessor's agent has
// not reported a status yet.
func (r *reconciler) resolveReconnected(g *group) (live []*berthv1.Alloc, unreported map[string]*berthv1.Alloc) {
	replaced := map[string]*berthv1.Alloc{}
	for _, a := range g.live {
		if a.GetNextAlloc() != "" {
			replaced[a.GetNextAlloc()] = a
		}
	}
	if len(replaced) == 0 {
		return g.live, nil
	}
	r.followSuccessors(g, replaced)
	drop, unreported := map[*berthv1.Alloc]bool{}, map[string]*berthv1.Alloc{}
	for _, successor := range g.live {
		old := replaced[successor.GetId()]
		switch {
		case old == nil || old.GetIndex() != successor.GetIndex() || drop[old] || drop[successor]:
		case old.GetStatus() == berthv1.Alloc_unknown:
			drop[old] = true
			unreported[successor.GetId()] = old
		case !successor.GetIncoming() && !r.draining(old) && r.keepsOld(g, old, successor):
			drop[successor] = true
			r.stop(g, successor, reasonKeptOld)
		default:
			drop[old] = true
			r.stop(g, old, reasonReplaced)
		}
	}
	return slices.DeleteFunc(slices.Clone(g.live), func(a *berthv1.Alloc) bool { return drop[a] }), unreported
}

// followSuccessors follows chains of replacements to the successor that is live now. If garbage
// collection has broken a chain, the successor is the next live allocation with the same index.
func (r *reconciler) followSuccessors(g *group, replaced map[string]*berthv1.Alloc) {
	live := map[string]*berthv1.Alloc{}
	for _, a := range g.live {
		live[a.GetId()] = a
	}
	var next map[string]string
	for i, old := range g.live { // by index, then by creation
		if id := old.GetNextAlloc(); id == "" || live[id] != nil {
			continue
		}
		if next == nil {
			next = map[string]string{}
			for a := range r.Allocs {
				next[a.GetId()] = a.GetNextAlloc()
			}
		}
		id := old.GetNextAlloc()
		for range len(next) {
			if live[id] != nil || id == "" {
				break
			}
			id = next[id]
		}
		if live[id] == nil && i+1 < len(g.live) {
			id = g.live[i+1].GetId()
		}
		if successor := live[id]; successor != nil && successor != old && successor.GetIndex() == old.GetIndex() && replaced[id] == nil {
			replaced[id] = old
		}
	}
}

// keepsOld reports whether an allocation whose node has returned is kept instead of its successor.
// "best" keeps the allocation that is running, or the old one if both or neither are. The default
// is like "best", but also considers health and keeps neither an outdated version nor outdated
// disks. Canonical jobs always specify "keep_new", so that value counts only with lost_after.
func (r *reconciler) keepsOld(g *group, old, successor *berthv1.Alloc) bool {
	switch policy := g.spec.GetOnDisconnect(); {
	case policy.GetReconcile() == "keep_old":
		return true
	case policy.GetReconcile() == "best":
		return old.GetStatus() == berthv1.Alloc_running || successor.GetStatus() != berthv1.Alloc_running
	case policy.GetLostAfter() != nil || g.keepsDisks():
		return false
	}
	current := old.GetJobVersion() == successor.GetJobVersion() || r.updatesWithoutDisruption(g, old)
	// A deployment or a drain may already have stopped another instance because the successor is healthy.
	losesHealth := successor.GetHealth() == berthv1.Alloc_healthy && old.GetHealth() != berthv1.Alloc_healthy
	return current && (works(old) && !losesHealth || !works(successor))
}

// works reports whether an allocation is running, is not unhealthy and has no task that is waiting
// to restart.
func works(a *berthv1.Alloc) bool {
	restarting := func(t *berthv1.TaskState) bool {
		return t.GetRestarts() > 0 && (t.GetPhase() == berthv1.TaskState_waiting || t.GetPhase() == berthv1.TaskState_preparing)
	}
	return a.GetStatus() == berthv1.Alloc_running && a.GetHealth() != berthv1.Alloc_unhealthy && !slices.ContainsFunc(a.GetTasks(), restarting)
}

// reinstate clears the successor of each kept allocation that has outlived its replacement, so that
// its exit counts for the instance again. Groups with persistent disks keep the link, because
// package lineage orders their disks by it.
func (r *reconciler) reinstate(g *group, kept []*berthv1.Alloc) {
	if g.keepsDisks() {
		return
	}
	var contested map[uint32]bool // indexes with a replacement that still waits for its node
	for _, a := range kept {
		if a.GetNextAlloc() == "" || a.GetStatus() == berthv1.Alloc_unknown {
			continue
		}
		if contested == nil {
			contested = map[uint32]bool{}
			for _, other := range g.unreachable {
				if r.Now.Before(r.waitFor(g, other).lostAt) {
					contested[other.GetIndex()] = true
				}
			}
		}
		if !contested[a.GetIndex()] {
			r.change(a, &berthv1.AllocChange{Reinstate: true})
		}
	}
}
