package remediation

import (
	"slices"
	"strings"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
)

// quorumRisk returns why a host must not go down now, or "". A host whose server is already
// unavailable may always go down.
func (r *round) quorumRisk(n *berthv1.Node) string {
	if own := nodeops.ServerOn(r.Peers, n); own == nil || !upgradecheck.Replicating(own) {
		return ""
	}
	leaving := map[*berthv1.RaftPeer]bool{}
	for _, in := range slices.Concat(r.Incidents, r.Write) { // Write has the steps that start in this round
		if step := lastStep(in); !in.Ended() && step.GetFinishTime() == nil && takesHostDown(step.GetStep().GetAction()) {
			leaving[nodeops.ServerOn(r.Peers, r.byID[in.GetNodeId()])] = true
		}
	}
	for _, other := range r.Nodes {
		if hold := other.GetHold(); hold.Counts() && strings.HasPrefix(hold.GetOwner(), resource.Maintenance.Name+"/") {
			leaving[nodeops.ServerOn(r.Peers, other)] = true
		}
	}
	return nodeops.QuorumRisk(r.Peers, n, func(p *berthv1.RaftPeer) bool { return upgradecheck.Replicating(p) && !leaving[p] })
}
