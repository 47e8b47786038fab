package follow

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// handoverGrace is how long to wait for the scheduler to re-evaluate a job after a volume was
// released.
const handoverGrace = 10 * time.Second

// handover tracks an update that waits for the job's old allocation to release a port or a volume.
// The evaluation is blocked meanwhile, but that is not a placement failure.
type handover struct {
	deferred *Observation // handled again on every tick
	released time.Time
}

// pending reports whether s is blocked by a handover.
func (h *handover) pending(s Observation) bool {
	e := s.Status.GetEvaluation()
	old := slices.DeleteFunc(slices.Clone(s.Allocs), func(a *berthv1.Alloc) bool {
		return a.Wanted() || len(a.GetAssignment().GetVolumes()) == 0 || a.GetStatus() == berthv1.Alloc_unknown ||
			a.Terminal() && a.GetModifyRevision() <= e.GetModifyRevision()
	})
	switch {
	case awaitsPredecessor(e):
		*h = handover{deferred: &s}
	case e.GetStatus() != berthv1.Evaluation_blocked || len(old) == 0:
		*h = handover{}
	case slices.ContainsFunc(old, func(a *berthv1.Alloc) bool { return !a.Terminal() }):
		*h = handover{deferred: &s}
	case h.released.IsZero():
		*h = handover{deferred: &s, released: time.Now()}
	case time.Since(h.released) < handoverGrace:
		h.deferred = &s
	default:
		h.deferred = nil
	}
	return h.deferred != nil
}

// awaitsPredecessor reports whether e is blocked only by allocations of its own job that are stopping.
func awaitsPredecessor(e *berthv1.Evaluation) bool {
	waiting := false
	for _, g := range e.GetGroups() {
		if g.GetExplanation() == nil {
			continue
		}
		failed := g.GetExplanation().GetFailed()
		if len(failed) == 0 || failed[0].GetCheck() != "predecessor" {
			return false
		}
		waiting = true
	}
	return waiting && e.GetStatus() == berthv1.Evaluation_blocked
}

// preemptionGrace is how long job run waits for the victims of a preemption if -wait is not set.
const preemptionGrace = time.Minute

// isPreempting reports whether every unplaced group of e has preempted other allocations.
func isPreempting(e *berthv1.Evaluation) bool {
	unplaced := slices.DeleteFunc(slices.Clone(e.GetGroups()), func(g *berthv1.GroupOutcome) bool { return g.GetExplanation() == nil })
	return len(unplaced) > 0 && !slices.ContainsFunc(unplaced, func(g *berthv1.GroupOutcome) bool { return len(g.GetPreemptions()) == 0 })
}
