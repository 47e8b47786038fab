package fsm

import (
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// applyDrain applies a change to a node's drain. A draining node is ineligible, and making a node
// eligible cancels its drain. A drain is marked complete only if it still equals the stored drain,
// because an operator may have changed or canceled it in the meantime.
func applyDrain(n *berthv1.Node, cmd *berthv1.NodesChanged) {
	d := cmd.GetDrain()
	switch {
	case cmd.GetEndDrain(), cmd.Eligibility != nil && cmd.GetEligibility() == berthv1.Node_eligible:
		n.Drain = nil
	case d == nil:
	case d.GetDoneTime() == nil:
		n.Drain, n.Eligibility = d, berthv1.Node_ineligible
	case proto.Equal(n.GetDrain(), cloneWith(d, func(d *berthv1.Drain) { d.DoneTime = nil })):
		n.Drain = d
	}
}
