package reconcile

import (
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// A canary is an instance of the new version that runs next to the old instance with the same
// index. Canaries use indexes 0 to n-1. On promotion, each replaces its old instance. If the
// rollout fails, the canaries are stopped and the old instances are untouched.

const (
	reasonRolloutFailed = "rollout of version %d failed"
	reasonNotCanary     = "not a canary of version %d"
)

// canariesFor returns the number of canaries that a version starts with. It is 0 for a revert or an
// update of injected tasks, if no old instance exists, or if an instance already matches the new version.
func (r *reconciler) canariesFor(g *group) int {
	count := max(scheduler.GroupCount(g.spec), min(g.standby, 1)) // an idle service also gets a canary
	n := scheduler.Share(g.spec.GetUpdate().GetCanary(), count, 0)
	if n == 0 || r.Job.GetRevertedTo() != 0 || r.Job.GetUpdatedBy() != "" || g.spec.GetStateful() != nil || r.perNode() {
		return 0
	}
	hasOld := false
	for _, a := range g.live {
		switch {
		case a.GetCanary(), a.Dormant():
		case r.updatesWithoutDisruption(g, a):
			return 0
		default:
			hasOld = true
		}
	}
	if !hasOld {
		return 0
	}
	return n
}

// reconcileCanaries reconciles a group's canaries and removes them from the lists of ordinary instances.
func (r *reconciler) reconcileCanaries(g *group) {
	wanted := g.rollout.canaries()
	if !g.canary && wanted == 0 {
		return
	}
	isCanary := (*berthv1.Alloc).GetCanary
	live, unreachable, exited := extract(&g.live, isCanary), extract(&g.unreachable, isCanary), extract(&g.exited, isCanary)
	for index, a := range g.stopped {
		if a.GetCanary() {
			delete(g.stopped, index)
		}
	}
	if !r.deployment.Active() && r.deployment.GetStatus() != berthv1.Deployment_successful {
		wanted = 0
	}
	positions := indexSet{taken: make([]bool, wanted)}
	for _, a := range live {
		switch {
		case !g.rollout.promoted(r.deployment) && r.draining(a):
			r.stop(g, a, reasonDrained)
		case g.rollout.promoted(r.deployment) && a.GetJobVersion() == r.Job.GetVersion():
			r.promoteCanary(g, a)
		case r.updatesWithoutDisruption(g, a) && positions.take(a.GetIndex()):
			r.live++
			if a.GetJobVersion() != r.Job.GetVersion() {
				r.change(a, &berthv1.AllocChange{JobVersion: r.Job.GetVersion()})
				g.outcome.Updated++
			}
		default:
			r.stop(g, a, r.canaryStopReason())
		}
	}
	for _, a := range unreachable {
		r.awaitCanary(g, a, &positions)
	}
	if !r.rolling() || r.waitOf(g).on != nil {
		return
	}
	for i := len(exited) - 1; i >= 0; i-- { // the newest allocation at each index takes precedence
		a := exited[i]
		if !positions.free(a.GetIndex()) || a.GetJobVersion() != r.Job.GetVersion() {
			continue
		}
		positions.take(a.GetIndex())
		switch verdict, at := r.reschedule(g, a); verdict {
		case verdictDelayed:
			r.waiting++
			r.wake(at)
		case verdictDue:
			r.ask(g, Ask{Canary: true, Index: a.GetIndex(), Previous: a, Penalised: a.GetNodeId(), Reschedules: r.rescheduleHistory(g, a)})
		case verdictExhausted, verdictComplete:
		}
	}
	for index := range wanted {
		if !positions.taken[index] {
			r.ask(g, Ask{Canary: true, Index: uint32(index)})
		}
	}
}

// awaitCanary handles a canary on an unreachable node. It serves no traffic, so it gets no
// replacement during a short outage. It ignores a longer lost_after, which would stall the rollout.
func (r *reconciler) awaitCanary(g *group, a *berthv1.Alloc, positions *indexSet) {
	node := r.Node(a.GetNodeId())
	if node == nil || g.hasLostAfter() || !positions.free(a.GetIndex()) || !r.updatesWithoutDisruption(g, a) {
		r.markLost(g, a)
	} else if r.awaitNode(g, a, r.defaultWait(node).lostAt) {
		positions.take(a.GetIndex())
	}
}

// rolling reports whether the rollout is in progress and not paused.
func (r *reconciler) rolling() bool {
	return r.deployment != nil && r.deployment.GetStatus() == berthv1.Deployment_running
}

// promoted reports whether the group was promoted in a deployment that is active or successful.
func (r *rollout) promoted(d *berthv1.Deployment) bool {
	return r != nil && r.state.GetPromoted() && (d.Active() || d.GetStatus() == berthv1.Deployment_successful)
}

// canaryStopReason returns the reason for stopping a canary.
func (r *reconciler) canaryStopReason() string {
	if r.deployment.GetStatus() == berthv1.Deployment_failed {
		return fmt.Sprintf(reasonRolloutFailed, r.Job.GetVersion())
	}
	return fmt.Sprintf(reasonNotCanary, r.Job.GetVersion())
}

// promoteCanary makes a canary the ordinary instance at its index. The old instance is stopped
// first, so that an index never has two instances. An unhealthy canary keeps running next to the
// old instance until it is healthy.
func (r *reconciler) promoteCanary(g *group, canary *berthv1.Alloc) {
	if !isHealthy(canary) || r.deployment.GetStatus() == berthv1.Deployment_paused {
		r.live++
		if g.rollout.canaryWaiting == nil {
			g.rollout.canaryWaiting = map[uint32]bool{}
		}
		g.rollout.canaryWaiting[canary.GetIndex()] = true
		return
	}
	for _, old := range extract(&g.live, func(a *berthv1.Alloc) bool { return a.GetIndex() == canary.GetIndex() }) {
		r.change(old, &berthv1.AllocChange{Desired: berthv1.Alloc_stop.Enum(), DesiredReason: UpdatedReason(r.Job), NextAlloc: canary.GetId()})
		g.outcome.Stopped++
		r.live++
	}
	for _, a := range g.unreachable {
		if a.GetIndex() == canary.GetIndex() && a.GetNextAlloc() == "" {
			r.change(a, &berthv1.AllocChange{NextAlloc: canary.GetId()})
		}
	}
	r.change(canary, &berthv1.AllocChange{Promote: true})
	g.live = append(g.live, canary)
}

// extract removes the matching allocations from list and returns them.
func extract(list *[]*berthv1.Alloc, match func(*berthv1.Alloc) bool) (out []*berthv1.Alloc) {
	for _, a := range *list {
		if match(a) {
			out = append(out, a)
		}
	}
	if len(out) > 0 {
		*list = slices.DeleteFunc(slices.Clone(*list), match)
	}
	return out
}
