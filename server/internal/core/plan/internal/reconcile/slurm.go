package reconcile

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	reasonCancelled = "cancelled with scancel"
	statusNoRequeue = "the job was interrupted, and has --no-requeue"
)

// stopCancelled stops the cancelled elements of a Slurm array, which count as failed and are never
// placed again. It returns the other live allocations.
func (r *reconciler) stopCancelled(g *group, live []*berthv1.Alloc, indexes *indexSet) []*berthv1.Alloc {
	cancelled := r.Job.GetSlurm().GetCancelled()
	if len(cancelled) == 0 {
		return live
	}
	for _, index := range cancelled {
		indexes.take(index)
		r.failed++
	}
	return slices.DeleteFunc(slices.Clone(live), func(a *berthv1.Alloc) bool {
		_, found := slices.BinarySearch(cancelled, a.GetIndex())
		if found {
			r.stop(g, a, reasonCancelled)
		}
		return found
	})
}

// requeueSlurm replaces the stopped allocations of a Slurm job. A successor waits until its
// predecessor has exited, because both use the same files. Its reschedule history counts the restarts.
func (r *reconciler) requeueSlurm(g *group, indexes *indexSet) {
	if r.Job.GetSlurm() == nil {
		return
	}
	for _, a := range g.all {
		if a.Wanted() || a.GetNextAlloc() != "" || r.outdated(g, a) || !indexes.take(a.GetIndex()) {
			continue
		}
		if a.Terminal() || !r.nodeUp(a) {
			r.ask(g, Ask{Index: a.GetIndex(), Previous: a, Reschedules: r.rescheduleHistory(g, a)})
		}
	}
}

func (r *reconciler) noRequeue() bool { return r.Job.GetSlurm().GetOptions().GetNoRequeue() }

// refusesRequeue reports whether an ask would run an interrupted element of a job with --no-requeue again. endAttempt
// decides that for a gang.
func (r *reconciler) refusesRequeue(g *group, ask Ask) bool {
	return r.noRequeue() && !r.isGang(g) && ask.Previous != nil && !ask.Replaces && !r.outdated(g, ask.Previous) && !r.ranBefore(ask.Previous)
}
