package nodeops

import (
	"net/netip"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ServerOn returns the voter that shares a node's name or address, or nil.
func ServerOn(peers []*berthv1.RaftPeer, n *berthv1.Node) *berthv1.RaftPeer {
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

// QuorumRisk returns why the server on a node's host must not restart now, or "". A cluster of one
// or two servers cannot avoid the interruption.
func QuorumRisk(peers []*berthv1.RaftPeer, n *berthv1.Node, available func(*berthv1.RaftPeer) bool) string {
	own := ServerOn(peers, n)
	voters, others, missing := 0, 0, ""
	for _, p := range peers {
		if !p.GetVoter() {
			continue
		}
		if voters++; p != own && available(p) {
			others++
		} else if p != own {
			missing = p.GetName()
		}
	}
	if own == nil || others >= min(voters/2+1, voters-1) {
		return ""
	}
	return "the quorum needs the server on " + n.GetName() + " while server " + missing + " is unavailable"
}
