package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ConductorApprovalLevel is the feature level from which conductors need approval.
const ConductorApprovalLevel = 3

// setConductor replaces the approval of a node, or deletes it if approval is nil.
func (a *applier) setConductor(nodeID string, approval *berthv1.ConductorApproval) {
	if approval == nil && a.Conductor(nodeID) == nil {
		return
	}
	next := proto.CloneOf(cmp.Or(a.Conductors(), &berthv1.Conductors{}))
	next.Approved = slices.DeleteFunc(next.Approved, func(c *berthv1.ConductorApproval) bool { return c.GetNodeId() == nodeID })
	if approval != nil {
		next.Approved = append(next.Approved, approval)
		slices.SortFunc(next.Approved, func(x, y *berthv1.ConductorApproval) int { return cmp.Compare(x.GetNodeId(), y.GetNodeId()) })
	} else { // a withdrawn approval must not return through the upgrade's grace period
		next.UpgradeTime, next.UpgradeRevision = nil, 0
	}
	a.PutConductors(next)
}

// adoptConductors approves the conductors that hold machines, just before the cluster reaches a
// level at which they need approval. Idle conductors are not in the state, so it also records the
// time, and the leader approves them when they call.
func (a *applier) adoptConductors(level uint32) {
	if level < ConductorApprovalLevel || a.FeatureLevel() >= ConductorApprovalLevel || a.NodeCount() == 0 {
		return
	}
	a.PutConductors(&berthv1.Conductors{UpgradeTime: a.timestamp, UpgradeRevision: a.Revision()})
	for m := range a.Machines("") {
		if id := m.GetConductor().GetNodeId(); id != "" && a.Conductor(id) == nil {
			a.setConductor(id, &berthv1.ConductorApproval{NodeId: id, NodeName: m.GetConductor().GetNodeName(), ApproveTime: a.timestamp, ApprovedBy: "upgrade"})
		}
	}
}
