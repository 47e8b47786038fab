package maintenance

import (
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan"
)

// needed returns a pending outcome while a node must stay in service, because the others lack the capacity for its
// work or for that of a failed host. Using up the failure margin is no reason to wait: the margin exists for this too.
func (r *run) needed(ctx context.Context, node *berthv1.Node) outcome {
	if o := r.neededForRecovery(ctx, node); o.pending || r.spec.GetForce() || r.spec.GetStopUnmovable() {
		return o
	}
	left, err := r.remaining(ctx, node)
	if err != nil {
		return unless(err)
	}
	crowded := slices.ContainsFunc(left, func(a plan.Remaining) bool { return a.Crowded && a.Unplaceable && a.Volume == "" })
	if !crowded || r.runsBatch(node.GetPool()) || r.mayGrow(node.GetPool()) { // only a drain queues for such capacity
		return outcome{}
	}
	blockers, _ := r.obstacles(node, slices.DeleteFunc(left, func(a plan.Remaining) bool { return !a.Unplaceable }))
	return blocked("%s", blockers)
}

// neededForRecovery returns a blocked outcome while the work of a failed host could restart on a node.
func (r *run) neededForRecovery(ctx context.Context, node *berthv1.Node) outcome {
	operators := node.GetEligibility() != berthv1.Node_eligible && !node.GetHold().GetCordoned() // a release would not return it
	if r.spec.GetForce() || operators {
		return outcome{}
	}
	defer r.measure(time.Now())
	a, err := r.currentSurvey().Rescued(ctx, node.GetId())
	if a == nil {
		return unless(err)
	}
	return blocked("the node is needed for %s/%s, whose host %s has failed", a.GetNamespace(), a.Name(), a.GetNodeName())
}

// mayGrow reports whether a pool powers hosts on for waiting work.
func (r *run) mayGrow(pool string) bool {
	return fleetkind.PoolPolicy(r.view().Resource, pool).GetPower() != nil
}

// runsBatch reports whether a batch job runs in a pool.
func (r *run) runsBatch(pool string) bool {
	for job := range r.view().Jobs("", "") {
		here := job.GetNodePool() == scheduler.AllPools || job.GetNodePool() == pool || pool == "" && job.GetNodePool() == "default"
		if here && job.GetType() == berthv1.Job_batch && job.GetStatus() == berthv1.Job_running && !job.IsParent() && job.Maintenance() == "" {
			return true
		}
	}
	return false
}
