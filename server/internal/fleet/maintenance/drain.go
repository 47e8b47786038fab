package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan"
)

// A drain has two phases. The first moves every allocation that can move. If all the remaining ones
// may stop in place, the second stops them together, so they are down for as short a time as possible.

// maxNamed is the number of blocking allocations that a message names.
const maxNamed = 3

func (r *run) drain(ctx context.Context, n *berthv1.NodeMaintenance, node *berthv1.Node) outcome {
	if o := r.neededForRecovery(ctx, node); o.blocked && !n.GetChanged() && !node.GetDrain().GetStopInPlace() { // or its instances would stop twice
		if err := r.Ops.Release(ctx, node.GetId(), r.owner); err != nil {
			return unless(err)
		}
		r.enter(n, stepWait)
		return o
	}
	d := node.GetDrain()
	want := &berthv1.Drain{
		StartTime: n.GetStepTime(), IgnoreSystem: r.spec.GetIgnoreSystem(), Reason: "maintenance " + r.resource.GetName(), StopInPlace: d.GetStopInPlace(),
	}
	if r.spec.GetForce() {
		want.Deadline = timestamppb.New(n.GetStepTime().AsTime().Add(r.spec.GetDrainTimeout().AsDuration()))
	}
	switch {
	case d.GetDoneTime() != nil:
		return outcome{}
	case d == nil || node.GetHold().GetDrained() && (d.GetIgnoreSystem() != want.GetIgnoreSystem() || !d.GetDeadline().AsTime().Equal(want.GetDeadline().AsTime())):
		if err := r.setDrain(ctx, node, want); err != nil {
			return unless(err)
		}
		node = r.view().Node(node.GetId())
	}
	if node.GetStatus() != berthv1.Node_ready {
		return blocked("the node is %s", node.GetStatus())
	}
	left, err := r.remaining(ctx, node)
	if err != nil {
		return unless(err)
	}
	blockers, stoppable := r.obstacles(node, left)
	switch {
	case blockers != "":
		return blocked("%s", blockers)
	case len(left) > 0 && len(stoppable) == len(left) && !want.GetStopInPlace():
		want.StopInPlace, n.StoppedAllocs = true, stoppable[:min(len(stoppable), maxStopped/int(max(r.spec.GetMaxNodes(), 1)))]
		if err := r.setDrain(ctx, node, want); err != nil {
			return unless(err)
		}
		return waiting("stopping instances that cannot move: %d, including %s/%s", len(left), left[0].Alloc.GetNamespace(), left[0].Alloc.Name())
	}
	return r.drainProgress(node)
}

func (r *run) setDrain(ctx context.Context, node *berthv1.Node, drain *berthv1.Drain) error {
	r.survey = nil // the drain takes a part of the budgets that the next node sees
	return r.Ops.Drain(ctx, node.GetId(), r.owner, drain)
}

// remaining returns the allocations that the drain has yet to move or stop, except those of system jobs.
func (r *run) remaining(ctx context.Context, node *berthv1.Node) ([]plan.Remaining, error) {
	defer r.measure(time.Now())
	left, err := r.currentSurvey().Remaining(ctx, node.GetId())
	for i := range left {
		explainFollow(r.view(), node, &left[i])
	}
	return left, err
}

func (r *run) currentSurvey() *plan.DrainSurvey {
	if r.survey == nil {
		r.survey = plan.NewDrainSurvey(r.view(), r.now)
	}
	return r.survey
}

func (r *run) measure(start time.Time) { r.surveyed += time.Since(start) }

// obstacles describes the allocations that block a drain, and returns the IDs of those that would stop in place.
func (r *run) obstacles(node *berthv1.Node, left []plan.Remaining) (description string, stoppable []string) {
	var blockers []string
	for _, a := range left {
		if why := r.blocker(node, a); why != "" {
			blockers = append(blockers, fmt.Sprintf("%s/%s %s", a.Alloc.GetNamespace(), a.Alloc.Name(), why))
		} else if a.Unplaceable {
			stoppable = append(stoppable, a.Alloc.GetId())
		}
	}
	if len(blockers) > maxNamed {
		return fmt.Sprintf("%d allocations block the drain: %s; ...", len(blockers), strings.Join(blockers[:maxNamed], "; ")), stoppable
	}
	return strings.Join(blockers, "; "), stoppable
}

// blocker returns why an allocation can neither move nor stop in place, or "".
func (r *run) blocker(node *berthv1.Node, a plan.Remaining) string {
	cause := "fits on no other node"
	if a.Volume != "" {
		cause = "is bound to the node by " + a.Volume
	}
	switch {
	case !a.Unplaceable:
		return a.Waits
	case a.Waits != "":
		return cause + ", and " + a.Waits
	case node.GetDrain() != nil && !node.GetHold().GetDrained():
		return cause + ", and the drain is an operator's (see berth node drain -monitor " + node.GetName() + ")"
	case a.Volume == "" && !r.spec.GetStopUnmovable():
		return cause + " (free capacity, or set stop_unmovable)"
	}
	return ""
}

// drainProgress describes a drain that nothing blocks.
func (r *run) drainProgress(node *berthv1.Node) outcome {
	view, left, example := r.view(), 0, ""
	for a := range view.AllocRowsByNode(node.GetId()) {
		if !a.Terminal() && !(r.spec.GetIgnoreSystem() && view.Job(a.Namespace(), a.Job()).GetType() == berthv1.Job_system) {
			left, example = left+1, a.Namespace()+"/"+a.Job()
		}
	}
	if left > 0 {
		return waiting("allocations left: %d, including job %s", left, example)
	}
	for v := range view.VolumesOn(node.GetId()) {
		if v.GetState().GetMove() != nil {
			return waiting("volume %s/%s is moving to another node", v.GetNamespace(), v.GetName())
		}
	}
	if awaited := plan.AwaitedDisks(view, node); len(awaited) > 0 {
		return waiting("the disks of %s/%s have not arrived on another node", awaited[0].GetNamespace(), awaited[0].Name())
	}
	return waiting("")
}

// returnToService releases a node, and waits until the instances that were stopped in place run again.
func (r *run) returnToService(ctx context.Context, n *berthv1.NodeMaintenance) outcome {
	if err := r.Ops.Release(ctx, n.GetNodeId(), r.owner); err != nil {
		return unless(err)
	}
	view := r.view()
	if view.Node(n.GetNodeId()).GetEligibility() != berthv1.Node_eligible {
		return outcome{} // an operator keeps the node out of service
	}
	for _, id := range n.GetStoppedAllocs() {
		old := view.Alloc(id)
		job := view.Job(old.GetNamespace(), old.GetJob())
		g := job.GroupNamed(old.GetGroup())
		if g == nil || job.GetStopped() || int(old.GetIndex()) >= scheduler.GroupCount(g) {
			continue
		}
		if !slices.ContainsFunc(slices.Collect(view.AllocsByJob(old.GetNamespace(), old.GetJob())), func(a *berthv1.Alloc) bool {
			return a.GetGroup() == old.GetGroup() && a.GetIndex() == old.GetIndex() && a.Wanted() && a.GetStatus() == berthv1.Alloc_running
		}) {
			return waiting("%s/%s is not running again yet; see berth explain -n %[1]s %[3]s", old.GetNamespace(), old.Name(), old.GetJob())
		}
	}
	return outcome{}
}
