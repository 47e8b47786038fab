package reconcile

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// reconcileInstances reconciles a group of a service or batch job: instances 0 to count-1,
// followed by the standby instances.
func (r *reconciler) reconcileInstances(g *group) {
	count := scheduler.GroupCount(g.spec)
	r.reconcileCanaries(g)
	if g.spec.GetStateful() != nil {
		r.reconcileStateful(g)
		return
	}
	indexes := indexSet{taken: make([]bool, count+g.standby)}
	live, unreported := r.resolveReconnected(g)
	live = r.stopExcess(g, live, unreported, &indexes)
	live = r.stopCancelled(g, live, &indexes)
	r.reinstate(g, live)
	live, dormant := r.extractDormant(g, live)
	live = r.drain(g, live, max(0, count-dormant))
	r.handleDisconnected(g, &indexes)
	r.handleExited(g, &indexes)
	r.requeueSlurm(g, &indexes)
	r.awaitCorresponding(&indexes)
	live = r.assignRoles(g, live, count)
	if wait := r.waitOf(g); wait.on != nil {
		r.postpone(g, wait, indexes.countFree(), live)
		return
	}
	for index := range indexes.taken {
		if !indexes.taken[index] {
			r.askForNew(g, uint32(index))
		}
	}
	if g.standby > 0 {
		r.updateWithStandby(g, live, count)
	} else {
		r.updateAll(g, live, count-dormant) // last, because missing instances count against its budget
	}
}

// updateAll brings the live allocations of count instances to the job's version.
func (r *reconciler) updateAll(g *group, live []*berthv1.Alloc, count int) {
	if g.rollout != nil {
		r.roll(g, live, count)
	} else {
		r.update(g, live, count)
	}
}

// indexSet marks the indexes of a group that have an allocation or are waiting for one.
type indexSet struct{ taken []bool }

// take marks an index. It returns false if the index is taken or out of range.
func (s *indexSet) take(index uint32) bool {
	if int64(index) >= int64(len(s.taken)) || s.taken[index] {
		return false
	}
	s.taken[index] = true
	return true
}

func (s *indexSet) contains(index uint32) bool { return int64(index) < int64(len(s.taken)) }

func (s *indexSet) free(index uint32) bool {
	return int64(index) < int64(len(s.taken)) && !s.taken[index]
}

func (s *indexSet) countFree() (n int) {
	for _, taken := range s.taken {
		if !taken {
			n++
		}
	}
	return n
}

// stopExcess stops allocations whose index is out of range or already taken. At each index, the
// oldest allocation is kept. An unreported allocation is left unchanged if its index is taken.
func (r *reconciler) stopExcess(g *group, live []*berthv1.Alloc, unreported map[string]*berthv1.Alloc, indexes *indexSet) []*berthv1.Alloc {
	kept := live[:0:0]
	keepOrStop := func(a *berthv1.Alloc) {
		switch {
		case indexes.take(a.GetIndex()):
			kept = append(kept, a)
		case int64(a.GetIndex()) >= int64(len(indexes.taken)):
			r.stop(g, a, reasonCount)
		default:
			r.stop(g, a, reasonDuplicate)
		}
	}
	for _, a := range live {
		keepOrStop(a)
	}
	if len(unreported) == 0 {
		return kept
	}
	waiting := map[*berthv1.Alloc]bool{}
	for _, old := range unreported {
		waiting[old] = true
	}
	for _, a := range g.live {
		switch {
		case !waiting[a]:
		case indexes.contains(a.GetIndex()) && !indexes.free(a.GetIndex()):
			r.live++
		default:
			keepOrStop(a)
		}
	}
	return kept
}

// handleExited handles allocations that exited on their own and have no successor.
func (r *reconciler) handleExited(g *group, indexes *indexSet) {
	for i := len(g.exited) - 1; i >= 0; i-- { // the newest allocation at each index takes precedence
		a := g.exited[i]
		if !indexes.free(a.GetIndex()) || r.outdated(g, a) {
			continue // the index is taken, or the allocation belongs to an earlier run
		}
		switch verdict, at := r.reschedule(g, a); verdict {
		case verdictComplete:
			indexes.take(a.GetIndex())
		case verdictExhausted:
			indexes.take(a.GetIndex())
			r.failed++
			g.missing++
		case verdictDelayed:
			indexes.take(a.GetIndex())
			r.waiting++
			g.missing++
			r.wake(at)
		case verdictDue:
			indexes.take(a.GetIndex())
			r.ask(g, Ask{Index: a.GetIndex(), Previous: a, Penalised: a.GetNodeId(), Reschedules: r.rescheduleHistory(g, a)})
		}
	}
}

// update brings live allocations to the job's version: in place where possible, otherwise by
// replacing part of the group at a time.
func (r *reconciler) update(g *group, live []*berthv1.Alloc, count int) {
	budget := max(1, (count+rollingShare-1)/rollingShare)
	if r.toCompletion() || g.spec.GetGang() {
		budget = count // replace all instances at the same time
	}
	for _, a := range live {
		r.live++
		if (a.GetStatus() == berthv1.Alloc_pending || a.Updating()) && a.GetJobVersion() == r.Job.GetVersion() {
			budget--
		}
	}
	budget -= int(g.outcome.GetWanted()) - g.standbyAsked + g.missing
	for _, a := range live {
		switch r.updateOf(g, a) {
		case upToDate:
		case inPlace:
			r.change(a, &berthv1.AllocChange{JobVersion: r.Job.GetVersion()})
			g.outcome.Updated++
		case resized, replaced:
			if _, ok := r.position(g, a); r.perNode() && !ok {
				continue // the node accepts no new allocations
			}
			if budget <= 0 || r.held(g) {
				r.result.Rolling = true
				continue
			}
			budget--
			r.ask(g, r.successor(g, a))
		}
	}
}

// rollingShare limits updates without a strategy: one in rollingShare instances, but at least one,
// may be unavailable.
const rollingShare = 4
