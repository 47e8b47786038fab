package northbound

import (
	"cmp"
	"fmt"

	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// machineDNS lets one node answer the DNS queries of a network's machines. OVN keeps the nodes' own DNS ports off
// the physical network, so that node gets an appliance on a second switch for the same VLAN. The appliance has the
// MAC address of those ports, and so cannot divert the queries of other workloads.
//
// The network carries traffic without it, so a fault is reported only in the details.
func (p *projection) machineDNS(n *network, status *berthv1.TenantNetworkStatus) {
	if p.usage.metal[n.owner] == nil || !tenantnet.ServesMachines(n.spec, n.router != nil) {
		return
	}
	r, physical := p.latest(n.owner), n.spec.GetPhysical()
	node := p.bestHost(detailsOf(r, &berthv1.TenantNetworkStatus{}).GetMachineDnsNodeId(), physical.GetName())
	if node == nil {
		status.MachineDns = fmt.Sprintf("unavailable: no node with a current agent has a working link to physical network %s", physical.GetName())
		return
	}
	name, addresses := tenantnet.MachineDNSPort(n.namespace, n.name), tenantnet.DNSMAC
	for _, s := range n.served() { // ovn-controller announces them after a move
		addresses += " " + s.DNS.String()
	}
	sw := p.add("machines", &logicalSwitch{Name: name}).ref
	p.addLocalnet(name, physical, sw)
	p.add(name, &switchPort{Name: name, Addresses: []string{addresses}, Options: map[string]string{"requested-chassis": tenantnet.Chassis(node)}}, sw)
	status.MachineDnsNodeId, p.nodes = node.GetId(), append(p.nodes, node.GetId())
	switch report := reportOf(node, r); {
	case silent(node):
		status.MachineDns = fmt.Sprintf("node %s is not responding", node.GetName())
	case report.GetUp():
		status.MachineDns = "served by node " + node.GetName()
	default:
		status.MachineDns = fmt.Sprintf("unavailable on node %s: %s", node.GetName(), cmp.Or(report.GetProblem(), "starting"))
	}
}
