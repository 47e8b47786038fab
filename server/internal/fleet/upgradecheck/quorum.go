package upgradecheck

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Voters are the servers that a cluster should have, as the leader sees them.
type Voters []*berthv1.RaftPeer

// VotersOf returns the voters of a Raft configuration, and the dead ones that were removed from it.
func VotersOf(raft *berthv1.GetRaftResponse) Voters {
	return slices.DeleteFunc(slices.Concat(raft.GetPeers(), raft.GetAbsent()), func(p *berthv1.RaftPeer) bool { return !p.GetVoter() })
}

// On returns the servers that share a node's name or address.
func (v Voters) On(n *berthv1.Node) (on Voters) {
	for _, p := range v {
		at, err := netip.ParseAddrPort(p.GetAddress())
		host := at.Addr().String()
		if n != nil && p.GetName() == n.GetName() || err == nil && !at.Addr().IsLoopback() && (host == n.GetAddress() || slices.Contains(n.GetHostAddresses(), host)) {
			on = append(on, p)
		}
	}
	return on
}

// Maintained returns the servers on the hosts that a maintenance may restart at any moment.
func (v Voters) Maintained(nodes iter.Seq[*berthv1.Node]) (on Voters) {
	for n := range nodes {
		if hold := n.GetHold(); hold.Counts() && strings.HasPrefix(hold.GetOwner(), berthv1.MaintenanceOwner) {
			on = append(on, v.On(n)...)
		}
	}
	return on
}

// Risk returns why a node's host must not be disrupted now, or "". The servers in leaving are about
// to restart. A host whose servers are all down may always be disrupted, and a cluster of one or two
// servers cannot avoid the interruption.
func (v Voters) Risk(n *berthv1.Node, leaving Voters) string {
	own := v.On(n)
	if !slices.ContainsFunc(own, func(p *berthv1.RaftPeer) bool { return p.GetAlive() || !p.GetUnresponsive() }) {
		return ""
	}
	others, cause := 0, ""
	for _, p := range v {
		name := cmp.Or(p.GetName(), p.GetId())
		switch {
		case slices.Contains(own, p):
		case slices.Contains(leaving, p):
			cause = cmp.Or(cause, "server "+name+" is being restarted")
		case Replicating(p):
			others++
		case p.GetAlive():
			cause = cmp.Or(cause, "server "+name+" is unavailable or lagging; see berth operator raft list")
		default:
			cause = fmt.Sprintf("server %s is unavailable; start or replace it, or run berth server forget %[1]s", name)
		}
	}
	if others >= min(len(v)/2+1, len(v)-len(own)) {
		return ""
	}
	return "the quorum needs the server on " + n.GetName() + " while " + cause
}
