package margin

import (
	"context"
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/capacity"
)

// maxListed limits the groups that the warnings of a drain name, and the impacts of stopping the host.
const maxListed = 10

// PlanDrain describes what a drain of a node could not move, the margin that it would use up, and what would
// fail if the host then stopped. It names only the objects of the namespaces that mayRead accepts.
func PlanDrain(ctx context.Context, sim *capacity.Simulation, view *state.View, node *berthv1.Node, mayRead func(namespace string) bool) (*berthv1.PlanDrainResponse, error) {
	if _, err := sim.Placement().Apply(ctx, plan.Hypothesis{Wake: capacity.Wakeable(view), Drain: plan.Leaving(view, node.GetId())}); err != nil {
		return nil, err
	}
	regression, err := sim.Placement().Worsens(ctx, plan.Hypothesis{Drain: []string{node.GetId()}}, true)
	if err != nil {
		return nil, err
	}
	var stuck, stops []string
	for a, reason := range plan.DrainHarm(view, regression.Change) {
		line := "work of another project cannot move unharmed"
		if job := view.Job(a.GetNamespace(), a.GetJob()); mayRead(a.GetNamespace()) && job.OwnedByVM() {
			line = fmt.Sprintf("vm %s/%s: %s", a.GetNamespace(), a.GetJob(), reason)
		} else if mayRead(a.GetNamespace()) {
			line = fmt.Sprintf("job %s/%s, group %s: %s", a.GetNamespace(), a.GetJob(), a.GetGroup(), reason)
		}
		stuck = append(stuck, line)
	}
	warnings := shorten(stuck)
	for _, host := range regression.Hosts {
		if other := view.Node(host.NodeID); other.GetId() != node.GetId() {
			warnings = append(warnings, fmt.Sprintf("without %s, node pool %q lacks the capacity to restart all work if host %s fails",
				node.GetName(), poolName(other.GetPool()), other.GetName()))
			break
		}
	}
	for _, impact := range sim.Stop(node.GetId()) {
		if impact.GetVerdict() == failure.Fails && (impact.GetNamespace() == "" || mayRead(impact.GetNamespace())) {
			stops = append(stops, fmt.Sprintf("if the host of %s stops, %s", node.GetName(), failure.Text(impact)))
		}
	}
	blocks := func(c simulator.Casualty) bool {
		return view.Job(c.Alloc.GetNamespace(), c.Alloc.GetJob()).GetType() == berthv1.Job_service && c.Alloc.GetNodeId() == node.GetId()
	}
	return &berthv1.PlanDrainResponse{Warnings: append(warnings, shorten(stops)...), Blocked: slices.ContainsFunc(regression.Change.Casualties, blocks)}, nil
}

// shorten returns the first distinct lines, and counts the others.
func shorten(lines []string) []string {
	lines = slices.Compact(slices.Sorted(slices.Values(lines)))
	if more := len(lines) - maxListed; more > 0 {
		return append(lines[:maxListed], fmt.Sprintf("%d more are not listed", more))
	}
	return lines
}
