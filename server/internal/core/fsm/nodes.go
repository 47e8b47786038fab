package fsm

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *applier) registerNode(cmd *berthv1.NodeRegistered) error {
	node := cmd.GetNode()
	if node.GetId() == "" || node.GetName() == "" {
		return problem.New(problem.Invalid, "node", "the node has no ID or no name")
	}
	if mib := a.volumeMiB(node.GetId()); mib != node.GetVolumeMib() {
		node = cloneWith(node, func(n *berthv1.Node) { n.VolumeMib = mib })
	}
	node = a.withGPUFractions(node)
	hardware, err := a.grants.hardware.Of(node)
	if err != nil {
		return err
	}
	stored := a.Node(node.GetId())
	node = cloneWith(node, func(n *berthv1.Node) {
		n.CreateRevision, n.ModifyRevision = a.Revision(), a.Revision()
		n.Status, n.StatusReason, n.StatusTime = berthv1.Node_ready, "", a.timestamp
		n.OperatorTaints, n.Drain, n.Hold = stored.GetOperatorTaints(), stored.GetDrain(), stored.GetHold()
		n.SetServerConditions(stored.ServerConditions())
		n.BestEffort, n.OperatorPlace = stored.GetBestEffort(), stored.GetOperatorPlace()
		if stored == nil {
			a.succeed(n)
			return
		}
		n.CreateRevision = stored.GetCreateRevision()
		n.Eligibility = stored.GetEligibility()
		if stored.GetStatus() == berthv1.Node_ready {
			n.StatusTime = stored.GetStatusTime()
		}
	})
	a.PutNode(node)
	a.syncVolumes(node)
	a.grants.setHardware(node.GetId(), hardware, a.AllocRowsByNode(node.GetId()))
	a.grants.setOffer(node)
	a.grants.followStatus(node, a.FeatureLevel())
	return nil
}

func (a *applier) changeNodes(cmd *berthv1.NodesChanged) error {
	if cmd.GetHold() != nil {
		return a.changeHold(cmd)
	}
	if cmd.GetBestEffort() != nil {
		a.changeOffers(cmd.GetBestEffort().GetOffers())
		return nil
	}
	if cmd.GetRemove() {
		return a.removeNodes(cmd.GetNodeIds(), true)
	}
	for _, id := range cmd.GetNodeIds() {
		stored := a.Node(id)
		if stored == nil {
			continue // removed while the entry was in flight
		}
		a.PutNode(cloneWith(stored, func(n *berthv1.Node) {
			if cmd.Status != nil && n.GetStatus() != cmd.GetStatus() {
				n.Status, n.StatusTime = cmd.GetStatus(), a.timestamp
			}
			if cmd.Status != nil {
				n.StatusReason = cmd.GetReason()
			}
			if cmd.Eligibility != nil {
				n.Eligibility = cmd.GetEligibility()
			}
			applyDrain(n, cmd)
			overrideHold(n, cmd)
			a.settleSleep(n)
			n.SetServerConditions(cmd.GetConditions())
			n.OperatorTaints = applyTaints(n.GetOperatorTaints(), cmd.GetAddTaints(), cmd.GetRemoveTaints())
			n.ModifyRevision = a.Revision()
		}))
		a.grants.followStatus(a.Node(id), a.FeatureLevel())
	}
	return nil
}

// changeOffers sets the capacity of nodes for best-effort work.
func (a *applier) changeOffers(offers []*berthv1.NodeOffer) {
	for _, o := range offers {
		if stored := a.Node(o.GetNodeId()); stored != nil {
			node := cloneWith(stored, func(n *berthv1.Node) { n.BestEffort, n.ModifyRevision = o.GetOffer(), a.Revision() })
			a.PutNode(node)
			a.grants.setOffer(node)
		}
	}
}

// removeNodes deletes nodes, and revokes their certificates if revoke is set. Garbage collection
// does not set revoke, so that the nodes can rejoin.
func (a *applier) removeNodes(ids []string, revoke bool) error {
	for _, id := range ids {
		for alloc := range a.AllocRowsByNode(id) {
			if alloc.HoldsGrant() && alloc.Status() != berthv1.Alloc_lost && alloc.Status() != berthv1.Alloc_unknown {
				return problem.New(problem.Conflict, "node "+id, "allocation %s of job %q is still on the node", alloc.ID(), alloc.Job()).
					WithRemedy("wait until the allocation is lost or stopped, or stop the agent and wait until the node is down")
			}
		}
	}
	for _, id := range ids {
		if revoke {
			a.revokeCertificate(id)
		}
		a.DeleteNode(id)
		a.grants.deleteNode(id)
	}
	return nil
}
