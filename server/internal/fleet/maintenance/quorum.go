package maintenance

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
)

// quorumRisk returns why the server on a node's host must not restart now, or "".
func (r *run) quorumRisk(ctx context.Context, node *berthv1.Node) string {
	raft, err := r.Raft(ctx)
	if err != nil {
		return "cannot read the Raft configuration: " + err.Error()
	}
	if nodeops.ServerOn(raft.GetPeers(), node) == nil {
		return ""
	}
	if why := nodeops.QuorumRisk(raft.GetPeers(), node, upgradecheck.Replicating); why != "" {
		return why
	}
	if node.GetHold().GetOwner() == r.owner && node.GetHold().Counts() {
		return ""
	}
	for other := range r.view().Nodes("") {
		if other.GetId() != node.GetId() && other.GetHold().Counts() && nodeops.ServerOn(raft.GetPeers(), other) != nil {
			return "node " + other.GetName() + ", which also runs a server, is held by " + other.GetHold().GetOwner()
		}
	}
	return ""
}

// serverMissing returns a message if the server on a node's host has not caught up with the leader.
func (r *run) serverMissing(ctx context.Context, node *berthv1.Node) string {
	raft, err := r.Raft(ctx)
	if err != nil {
		return "cannot read the Raft configuration: " + err.Error()
	}
	if p := nodeops.ServerOn(raft.GetPeers(), node); p != nil && !upgradecheck.Replicating(p) {
		return "server " + p.GetName() + " has not rejoined the cluster"
	}
	return ""
}
