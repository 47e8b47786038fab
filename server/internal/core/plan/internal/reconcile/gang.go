package reconcile

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// This file covers the gangs that do not restart together (attempts.go): services that have not
// opted in.
//
// When any member of a gang is preempted, the whole gang is requeued. The scheduler evicts all
// members that it knows of. The reconciler evicts the rest, such as members that were placed
// concurrently or that an earlier release left running. Members that had already completed run
// again.

func (r *reconciler) isGang(g *group) bool { return r.Job.GetGang() || g.spec.GetGang() }

// preemptedMembers returns, by group name, an evicted gang member that has no newer allocation at its
// index. For a job that is one gang, every group has an entry.
func (r *reconciler) preemptedMembers() map[string]*berthv1.Alloc {
	if len(r.evicted) == 0 || r.perNode() {
		return nil
	}
	type instance struct {
		group string
		index uint32
	}
	newest := map[instance]uint64{}
	for a := range r.Allocs {
		key := instance{a.GetGroup(), a.GetIndex()}
		newest[key] = max(newest[key], a.GetCreateRevision())
	}
	slices.SortFunc(r.evicted, byIndexAndAge)
	preempted := map[string]*berthv1.Alloc{}
	for _, a := range r.evicted {
		spec := r.Job.GroupNamed(a.GetGroup())
		if spec == nil || int64(a.GetIndex()) >= int64(scheduler.GroupCount(spec)) || newest[instance{a.GetGroup(), a.GetIndex()}] > a.GetCreateRevision() {
			continue
		}
		for _, g := range r.Job.GetGroups() {
			if g == spec || r.Job.GetGang() {
				preempted[g.GetName()] = a
			}
		}
	}
	return preempted
}

// requeueGangs evicts the remaining members of preempted gangs. It returns the groups that must
// not request new instances until those evictions are committed.
func (r *reconciler) requeueGangs() (deferred map[string]bool) {
	preempted := r.preemptedMembers()
	if len(preempted) == 0 {
		return nil
	}
	deferred = map[string]bool{}
	for _, spec := range r.Job.GetGroups() {
		g, victim := r.groups[spec.GetName()], preempted[spec.GetName()]
		if victim == nil {
			continue
		}
		g.exited = slices.DeleteFunc(g.exited, func(a *berthv1.Alloc) bool { return a.GetStatus() == berthv1.Alloc_complete && !a.TimedOut() })
		for _, a := range slices.Concat(g.live, g.unreachable) {
			r.change(a, &berthv1.AllocChange{Desired: berthv1.Alloc_evict.Enum(), DesiredReason: victim.GetDesiredReason(), PreemptedBy: victim.GetPreemptedBy()})
			g.outcome.Stopped++
			r.live++
			deferred[spec.GetName()] = true
		}
	}
	if r.Job.GetGang() && len(deferred) > 0 {
		for name := range preempted {
			deferred[name] = true
		}
	}
	return deferred
}
