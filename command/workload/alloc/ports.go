package alloc

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxNodeRequests is the number of nodes above which one list is quicker than a request for each.
const maxNodeRequests = 16

// NodesOfPorts returns the nodes of the live allocations with ports, by allocation ID. A node's address
// may have changed since the placement. Nodes that the caller may not read are nil.
func NodesOfPorts(ctx context.Context, service berthv1.NodeServiceClient, allocs ...*berthv1.Alloc) map[string]*berthv1.Node {
	allocsOn := map[string][]string{}
	for _, alloc := range allocs {
		if len(alloc.GetAssignment().GetPorts()) > 0 && len(alloc.GetAssignment().GetAttachments()) == 0 && !alloc.Terminal() {
			allocsOn[alloc.GetNodeId()] = append(allocsOn[alloc.GetNodeId()], alloc.GetId())
		}
	}
	byAlloc := map[string]*berthv1.Node{}
	add := func(id string, node *berthv1.Node) {
		for _, alloc := range allocsOn[id] {
			byAlloc[alloc] = node
		}
	}
	if len(allocsOn) > maxNodeRequests {
		for node, err := range client.Pages(func(token string) ([]*berthv1.Node, string, error) {
			r, err := service.ListNodes(ctx, &berthv1.ListNodesRequest{PageToken: token})
			return r.GetNodes(), r.GetNextPageToken(), err
		}) {
			if err != nil {
				break
			}
			add(node.GetId(), node)
		}
		return byAlloc
	}
	for id := range allocsOn {
		node, err := service.GetNode(ctx, &berthv1.GetNodeRequest{NodeId: id})
		if err != nil && !problem.Is(err, problem.NotFound) {
			break // the other nodes would fail too
		}
		add(id, node)
	}
	return byAlloc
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

// FormatPorts lists the ports that an allocation holds: "http=10.0.0.1:20001->8080". node may be nil.
func FormatPorts(alloc *berthv1.Alloc, node *berthv1.Node) string {
	if !alloc.HoldsGrant() {
		return ""
	}
	var ports []string
	for _, p := range alloc.GetAssignment().GetPorts() {
		text := p.GetName() + "=" + net.JoinHostPort(cmp.Or(p.AddressOn(node), "*"), fmt.Sprint(p.GetPort()))
		if p.GetTo() != 0 && p.GetTo() != p.GetPort() {
			text += fmt.Sprintf("->%d", p.GetTo())
		}
		ports = append(ports, text)
	}
	return strings.Join(ports, " ")
}
