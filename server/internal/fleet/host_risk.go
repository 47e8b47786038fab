package fleet

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hostRisk returns why maintenance and remediation must not stop a node's host now, or "". The servers' quorum is
// not its concern, because each of them knows which servers it is about to restart.
func (a *Service) hostRisk(ctx context.Context, node *berthv1.Node) string {
	if why := a.StorageRisk(ctx, node); why != "" {
		return why
	}
	view := a.Store.View()
	var held []string
	for other := range view.HeldNodes() {
		// The earlier hold goes first, so that two hosts never wait for each other.
		hold, own := other.GetHold(), node.GetHold()
		if other.GetId() != node.GetId() && hold.Counts() && hold.GetCordoned() && (!own.Counts() || hold.GetSince().AsTime().Before(own.GetSince().AsTime())) {
			held = append(held, other.GetId())
		}
	}
	if len(held) == 0 {
		return ""
	}
	if impact := a.Capacity.Simulate(ctx, view).NetworkRisk(node.GetId(), held); impact != nil {
		return "while other hosts are held, " + impact.GetSummary() + " without " + node.GetName()
	}
	return ""
}
