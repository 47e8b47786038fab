package reconcile

import (
	"fmt"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// A group with wait_for blocks gets no new instances and no updates until the groups that it names
// have started or completed with their current spec. Failed and lost instances are still replaced.

// groupWait is the state of a group's wait_for blocks.
type groupWait struct {
	// on is a dependency that is not met, or nil.
	on *berthv1.GroupDependency
	// failed is set if the dependency cannot be met without an operator.
	failed bool
}

// waitOf returns what a group waits for. It is computed once per group, so dense dependencies take
// polynomial time.
func (r *reconciler) waitOf(g *group) groupWait {
	if g.wait != nil {
		return *g.wait
	}
	g.wait = &groupWait{} // also ends a cycle, although validation rejects cycles
	for _, d := range g.spec.GetGroupDependencies() {
		other := r.groups[d.GetName()]
		if other == nil || other.spec == nil {
			continue
		}
		met, failed := r.progressOf(other, d.GetCondition() == berthv1.GroupCompleted)
		if !met && !g.wait.failed {
			*g.wait = groupWait{on: d, failed: failed || r.waitOf(other).failed}
		}
	}
	return *g.wait
}

// progressOf reports whether every instance of g has started or completed, and if not, whether one
// of the others has failed permanently.
func (r *reconciler) progressOf(g *group, completed bool) (met, failed bool) {
	count := scheduler.GroupCount(g.spec)
	indexes := indexSet{taken: make([]bool, count)}
	for _, list := range [][]*berthv1.Alloc{g.live, g.unreachable} {
		for _, a := range list {
			if !completed && a.GetStatus() != berthv1.Alloc_pending && r.updatesWithoutDisruption(g, a) && indexes.take(a.GetIndex()) {
				count--
			}
		}
	}
	for i := len(g.exited) - 1; i >= 0; i-- {
		switch a := g.exited[i]; {
		case !indexes.free(a.GetIndex()) || r.outdated(g, a):
		case !completed && a.Ran() || a.GetStatus() == berthv1.Alloc_complete && !a.TimedOut():
			indexes.take(a.GetIndex())
			count--
		default:
			p := policyOf(g.spec.GetReschedule(), r.toCompletion())
			failed = failed || a.TimedOut() || !p.unlimited && p.attemptsInInterval(a.GetReschedules(), r.Now) >= p.attempts
		}
	}
	return count == 0, failed
}

// postpone accounts for a group that waits. missing is the number of instances that it would
// otherwise get, and live are the instances that keep their version meanwhile.
func (r *reconciler) postpone(g *group, wait groupWait, missing int, live []*berthv1.Alloc) {
	r.live += len(live)
	r.result.Rolling = true
	if wait.failed && r.toCompletion() {
		r.failed += missing
		return
	}
	r.waiting += missing
	if missing == 0 {
		return
	}
	other, verb := wait.on.GetName(), "start"
	if wait.on.GetCondition() == berthv1.GroupCompleted {
		verb = "complete"
	}
	g.outcome.Explanation = &berthv1.Explanation{Needs: fmt.Sprintf("group %s waits for group %s to %s", g.spec.GetName(), other, verb)}
	if wait.failed {
		g.outcome.Wanted += uint32(missing)
		r.result.Held += missing
		g.outcome.Explanation.Remedies = []string{
			fmt.Sprintf("group %s, or a group that it waits for, has failed; see why with: berth job status %s", other, r.Job.GetName()),
			"submit a corrected job, or stop the job and start it again",
		}
	}
}
