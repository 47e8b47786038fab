package maintain

import (
	"context"
	"net/netip"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/upgradecheck"
)

// serverOn returns the voter that shares a node's name or address, or nil.
func serverOn(peers []*berthv1.RaftPeer, n *berthv1.Node) *berthv1.RaftPeer {
	i := slices.IndexFunc(peers, func(p *berthv1.RaftPeer) bool {
		at, err := netip.ParseAddrPort(p.GetAddress())
		host := at.Addr().String()
		return p.GetVoter() && (p.GetName() == n.GetName() ||
			err == nil && !at.Addr().IsLoopback() && (host == n.GetAddress() || slices.Contains(n.GetHostAddresses(), host)))
	})
	if i < 0 {
		return nil
	}
	return peers[i]
}

// quorumRisk returns why the server on a node's host must not restart now, or "". A cluster of one
// or two servers cannot avoid the interruption.
func (r *run) quorumRisk(ctx context.Context, node *berthv1.Node) string {
	raft, err := r.Raft(ctx)
	if err != nil {
		return "cannot read the Raft configuration: " + err.Error()
	}
	own := serverOn(raft.GetPeers(), node)
	if own == nil {
		return ""
	}
	voters, others, missing := 0, 0, ""
	for _, p := range raft.GetPeers() {
		if !p.GetVoter() {
			continue
		}
		if voters++; p != own && upgradecheck.Replicating(p) {
			others++
		} else if p != own {
			missing = p.GetName()
		}
	}
	if others < min(voters/2+1, voters-1) {
		return "the quorum needs the server on " + node.GetName() + " while server " + missing + " is unavailable"
	}
	if node.GetHold().GetOwner() == r.owner && node.GetHold().Counts() {
		return ""
	}
	for other := range r.view().Nodes("") {
		if other.GetId() != node.GetId() && other.GetHold().Counts() && serverOn(raft.GetPeers(), other) != nil {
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
	if p := serverOn(raft.GetPeers(), node); p != nil && !upgradecheck.Replicating(p) {
		return "server " + p.GetName() + " has not rejoined the cluster"
	}
	return ""
}
