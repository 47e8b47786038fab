package maintenance

import (
	"cmp"
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
)

// quorumRisk returns why the servers, storage or tenant networks cannot spare a node's host now, or "".
func (r *run) quorumRisk(ctx context.Context, node *berthv1.Node) string {
	if why := r.serverRisk(ctx, node); why != "" || r.HostRisk == nil {
		return why
	}
	return r.HostRisk(ctx, node)
}

func (r *run) serverRisk(ctx context.Context, node *berthv1.Node) string {
	raft, err := r.Raft(ctx)
	if err != nil {
		return "cannot read the Raft configuration: " + err.Error()
	}
	voters := upgradecheck.VotersOf(raft)
	if why := voters.Risk(node, nil); why != "" || len(voters.On(node)) == 0 || node.MaintainedBy(r.owner) && node.GetHold().Counts() {
		return why
	}
	for other := range r.view().HeldNodes() {
		if other.GetId() != node.GetId() && other.GetHold().Counts() && len(voters.On(other)) > 0 {
			return "node " + other.GetName() + ", which also runs a server, is held by " + other.GetHold().GetOwner()
		}
	}
	return ""
}

// serverMissing returns a message if a server on a node's host has not caught up with the leader.
func (r *run) serverMissing(ctx context.Context, node *berthv1.Node) string {
	raft, err := r.Raft(ctx)
	if err != nil {
		return "cannot read the Raft configuration: " + err.Error()
	}
	for _, p := range upgradecheck.VotersOf(raft).On(node) {
		if name := cmp.Or(p.GetName(), p.GetId()); !upgradecheck.Replicating(p) {
			return "server " + name + " has not rejoined the cluster; start it, or run berth server forget " + name
		}
	}
	return ""
}
