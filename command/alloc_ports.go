package command

import (
	"cmp"
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// nodeOfPorts returns the node of a live allocation with ports, whose address may have changed
// since the placement. It returns nil if the caller may not read the node.
func nodeOfPorts(ctx context.Context, nodes berthv1.NodeServiceClient, alloc *berthv1.Alloc) *berthv1.Node {
	if len(alloc.GetAssignment().GetPorts()) == 0 || len(alloc.GetAssignment().GetAttachments()) > 0 || alloc.Terminal() {
		return nil
	}
	node, _ := nodes.GetNode(ctx, &berthv1.GetNodeRequest{NodeId: alloc.GetNodeId()})
	return node
}

// formatPort formats a port such as "192.0.2.7:8000-8010/udp -> 9000-9010". node may be nil.
func formatPort(p *berthv1.PortGrant, node *berthv1.Node) string {
	host := p.Range()
	host.Address = cmp.Or(p.AddressOn(node), "*")
	if p.Target() == p.GetPort() {
		return host.String()
	}
	target := &berthv1.PortGrant{Port: p.Target(), Count: p.GetCount()}
	return host.String() + " -> " + target.Range().String()
}
