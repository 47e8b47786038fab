package northbound

import (
	"net/netip"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// An upstream router sends a whole routed block to one next hop, but the block's addresses belong to many
// tenants. So each next hop is a router of the external network. It has one port and no NAT, and a route to
// the holder of each address.

func (e *external) nextHopPort(via netip.Addr) string {
	return "berth-external." + e.name() + ".via." + via.String()
}

// nextHops adds those routers.
func (p *projection) nextHops(e *external, sw ref) {
	blocks := map[netip.Addr][]netip.Prefix{}
	for _, block := range e.subnets {
		if block.Via.IsValid() {
			blocks[block.Via] = append(blocks[block.Via], block.Prefix)
		}
	}
	for via, prefixes := range blocks {
		name := e.nextHopPort(via)
		link, _ := subnetOf(e.subnets, via)
		lr := p.add(name, newLogicalRouter(name)).ref
		port := p.add(name, &routerPort{Name: name, MAC: p.mac(via.String()).String(), Networks: []string{link.Interface(via).String()}}, lr)
		p.gatewayChassis(&router{owner: p.owner, resource: e.resource}, port, e.spec.GetPhysical().GetName())
		p.addRouterLink(name+".link", name, sw).Options["nat-addresses"] = "router"
		p.add(name, &staticRoute{Prefix: familyOf(via).all().String(), Nexthop: link.Router.String(), OutputPort: &name}, lr)
		// Packets for unused addresses would return to the upstream router.
		p.add(name, &routerPolicy{Priority: priorityDefault, Match: anyIn("dst", prefixes), Action: drop}, lr)
	}
}

// routeInbound makes the next hop of an address, if it has one, send its packets to the port that has the
// address holder.
func (p *projection) routeInbound(e *external, a, holder netip.Addr) {
	block, _ := subnetOf(e.subnets, a)
	if !block.Via.IsValid() {
		return
	}
	name := e.nextHopPort(block.Via)
	lr := p.ref(ownerOf(e.resource), tableRouter, name)
	p.add(name, &staticRoute{Prefix: hostPrefix(a).String(), Nexthop: holder.String(), OutputPort: &name}, lr)
	p.add(name, &routerPolicy{Priority: priorityAllow, Match: anyIn("dst", []netip.Prefix{hostPrefix(a)}), Action: "allow"}, lr)
}

// reachOnLink lets the newest port of an appliance reach a prefix without a router.
func (p *projection) reachOnLink(a *berthv1.Appliance, prefix netip.Prefix) {
	port := a.GetPorts()[len(a.GetPorts())-1]
	port.OnLink = append(port.OnLink, prefix.String())
}
