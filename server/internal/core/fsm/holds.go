package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// changeHold applies an entry that acts on one node on behalf of the owner of a hold.
func (a *applier) changeHold(cmd *berthv1.NodesChanged) error {
	change := cmd.GetHold()
	if len(cmd.GetNodeIds()) != 1 || change.GetOwner() == "" {
		return problem.New(problem.Invalid, "hold", "a hold needs one node and an owner")
	}
	stored := a.Node(cmd.GetNodeIds()[0])
	switch held := stored.GetHold(); {
	case held.GetOwner() != change.GetOwner() && change.GetAction() == berthv1.HoldChange_release:
		return nil
	case stored == nil:
		return problem.New(problem.NotFound, "node", "node %s does not exist", cmd.GetNodeIds()[0])
	case held != nil && held.GetOwner() != change.GetOwner():
		return problem.New(problem.Conflict, "node", "node %s is held by %s", stored.GetName(), held.GetOwner())
	case change.GetAction() != berthv1.HoldChange_acquire && held == nil:
		return problem.New(problem.Conflict, "node", "node %s is not held by %s", stored.GetName(), change.GetOwner())
	case change.GetPower() != nil && !proto.Equal(held.GetPower(), change.GetPreviousPower()):
		return problem.New(problem.Conflict, "node", "the power state of node %s has changed", stored.GetName())
	case change.GetPower().GetPhase() == berthv1.HostPower_stopping && !a.mayStop(stored):
		return problem.New(problem.Conflict, "node", "node %s is in use", stored.GetName())
	case change.GetAction() == berthv1.HoldChange_acquire && !held.Counts():
		if err := a.checkHoldBudgets(stored, change); err != nil {
			return err
		}
	}
	a.PutNode(cloneWith(stored, func(n *berthv1.Node) {
		n.Hold = proto.CloneOf(cmp.Or(n.GetHold(), &berthv1.NodeHold{Owner: change.GetOwner(), Since: a.timestamp}))
		applyHold(n, change, cmd.GetDrain())
		a.settleSleep(n)
		n.ModifyRevision = a.Revision()
	}))
	a.grants.followStatus(a.Node(stored.GetId()), a.FeatureLevel())
	return nil
}

// mayStop reports whether a held node runs nothing, and no operator has taken it over.
func (a *applier) mayStop(n *berthv1.Node) bool {
	for alloc := range a.AllocRowsByNode(n.GetId()) {
		if !alloc.Terminal() {
			return false
		}
	}
	return !n.GetHold().GetOverridden() && n.GetDrain().GetDoneTime() != nil
}

// settleSleep makes a silent node asleep while its pool has powered it off, and down once the pool has released it.
func (a *applier) settleSleep(n *berthv1.Node) {
	switch off := n.GetHold().GetPower().GetPhase() != berthv1.HostPower_draining; {
	case off && n.GetStatus() != berthv1.Node_ready:
		if n.GetStatus() != berthv1.Node_asleep {
			n.Status, n.StatusTime = berthv1.Node_asleep, a.timestamp
			// A condition such as CPU pressure has ended with the power, and no agent is left to report that.
			n.SetConditions(slices.DeleteFunc(slices.Clone(n.GetConditions()), func(c *berthv1.NodeCondition) bool {
				return !c.GetStopsPlacement() && c.GetType() != berthv1.ConditionBMCAlarm
			}))
		}
		n.StatusReason = ""
	case !off && n.GetStatus() == berthv1.Node_asleep:
		n.Status, n.StatusTime, n.StatusReason = berthv1.Node_down, a.timestamp, "its pool has powered it off, and no longer manages it"
	}
}

func (a *applier) checkHoldBudgets(node *berthv1.Node, change *berthv1.HoldChange) error {
	var all, inRack uint32
	for n := range a.HeldNodes() {
		if n.GetHold().Counts() {
			if all++; node.Rack() != "" && n.Rack() == node.Rack() {
				inRack++
			}
		}
	}
	if limit := change.GetMaxNodes(); limit > 0 && all >= limit {
		return problem.New(problem.Exhausted, "", "the limit of %d held nodes is reached", limit)
	}
	if limit := change.GetMaxPerRack(); limit > 0 && inRack >= limit {
		return problem.New(problem.Exhausted, "", "the limit of %d held nodes in rack %s is reached", limit, node.Rack())
	}
	return nil
}

// applyHold changes a held node. It never replaces or undoes an operator's drain or ineligibility.
func applyHold(n *berthv1.Node, change *berthv1.HoldChange, drain *berthv1.Drain) {
	hold := n.GetHold()
	hold.Power = cmp.Or(change.GetPower(), hold.GetPower())
	if (change.GetCordon() || drain != nil) && n.GetEligibility() == berthv1.Node_eligible {
		n.Eligibility, hold.Cordoned = berthv1.Node_ineligible, true
	}
	if drain != nil && (n.GetDrain() == nil || hold.GetDrained()) {
		n.Drain, hold.Drained = drain, true
	}
	switch change.GetAction() {
	case berthv1.HoldChange_keep:
	case berthv1.HoldChange_await_successor:
		hold.AwaitsSuccessor = true
	case berthv1.HoldChange_acquire, berthv1.HoldChange_park:
		hold.Parked = change.GetAction() == berthv1.HoldChange_park
	case berthv1.HoldChange_release:
		if hold.GetDrained() {
			n.Drain = nil
		}
		if hold.GetCordoned() {
			n.Eligibility = berthv1.Node_eligible
		}
		n.Hold = nil
	}
}

// succeed lets a new node replace the node of the same name whose host was reinstalled. Both happen
// in the entry that registers it, so no allocation can be placed on it in between.
func (a *applier) succeed(n *berthv1.Node) {
	var old *berthv1.Node
	for named := range a.NodesByName(n.GetName()) {
		if named.GetHold().GetAwaitsSuccessor() && !n.IsMachine() {
			old = named
		}
	}
	if old == nil {
		return
	}
	n.Eligibility, n.Drain, n.OperatorTaints = old.GetEligibility(), old.GetDrain(), old.GetOperatorTaints()
	n.OperatorPlace = old.GetOperatorPlace()
	n.Hold = cloneWith(old.GetHold(), func(h *berthv1.NodeHold) { h.AwaitsSuccessor = false })
	if a.removeNodes([]string{old.GetId()}, false) != nil { // its allocations are not lost yet
		a.PutNode(cloneWith(old, func(o *berthv1.Node) { o.Hold, o.ModifyRevision = nil, a.Revision() }))
	}
}

// overrideHold records an operator's change to the drain or eligibility of a held node.
func overrideHold(n *berthv1.Node, cmd *berthv1.NodesChanged) {
	drains := cmd.GetEndDrain() || cmd.GetDrain() != nil && cmd.GetDrain().GetDoneTime() == nil
	if n.GetHold() == nil || !drains && cmd.Eligibility == nil {
		return
	}
	n.Hold = proto.CloneOf(n.GetHold())
	n.Hold.Overridden, n.Hold.Cordoned = true, false
	n.Hold.Drained = n.GetHold().GetDrained() && !drains && n.GetDrain() != nil
}
