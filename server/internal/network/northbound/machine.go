package northbound

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/tenantnet"
)

// A bare-metal machine has no logical port: it is a host on the physical network, which the router
// resolves with ARP. Only its routed traffic passes OVN, between a localnet port and a router
// port. OVN tracks connections on neither, so the rules apply to the packets that visibly open one.
// The router does track what it translates, so it marks the packets from outside that are not replies, and
// the rules apply to those in any protocol.

const (
	// unsolicitedMark is that mark. It is local to the gateway node.
	unsolicitedMark = "190"
	// policyMark is the priority of the router's policy that sets it.
	policyMark = 2000
)

// opening returns the match for a TCP SYN or an echo request.
func (f family) opening() string {
	if f == ipv4 {
		return "(tcp.flags == 0x002/0x012 || icmp4.type == 8)"
	}
	return "(tcp.flags == 0x002/0x012 || icmp6.type == 128)"
}

// machineACL adds an ACL for the routed traffic of some machines. What a machine receives enters
// the switch from the router, so the pipelines are the opposite of a workload's.
func (p *projection) machineACL(n *network, d direction, priority int, action string, f family, addresses []netip.Addr, match string) {
	own := texts(slices.DeleteFunc(slices.Clone(addresses), func(a netip.Addr) bool { return !f.has(a) }))
	link := egress
	if d == egress {
		link = ingress
	}
	if len(own) > 0 && n.router != nil {
		p.acl(p.ref(n.owner, tableSwitch, ""), link, priority, action, link.ofPort(n.routerLinkName()), f.in(link.remote, own), match)
	}
}

// machine denies routed connections to a machine by default.
func (p *projection) machine(n *network, port *port) {
	for _, f := range families {
		p.machineACL(n, ingress, priorityDefault, drop, f, port.addresses, f.opening())
		if own := f.prefixes(hostPrefixes(port.addresses)); len(own) > 0 && n.router != nil && n.router.gateway != nil {
			match := and(egress.ofPort(n.router.externalPortName()), anyIn("dst", own), "!ct.rpl")
			p.add(string(f), &routerPolicy{Priority: policyMark, Match: match, Action: "allow", Options: map[string]string{"pkt_mark": unsolicitedMark}},
				p.ref(n.router.owner, tableRouter, ""))
			p.machineACL(n, ingress, priorityDefault-2, drop, f, port.addresses, "pkt.mark == "+unsolicitedMark)
			// OVN cannot negate a protocol. For these two, opening decides.
			p.machineACL(n, ingress, priorityDefault-1, "allow", f, port.addresses, "(tcp || "+f.portsMatch(tenantnet.Ports{Protocol: "icmp"})+")")
		}
	}
}

func hostPrefixes(addresses []netip.Addr) (prefixes []netip.Prefix) {
	for _, a := range addresses {
		prefixes = append(prefixes, hostPrefix(a))
	}
	return prefixes
}

// machinesOf returns the addresses of a set's machines on a network.
func (u *usage) machinesOf(set owner, n *network) []netip.Addr {
	return slices.SortedFunc(maps.Keys(u.machines[membersOf{set, n.name}]), netip.Addr.Compare)
}

// unfiltered returns why a machine's security groups do not apply to the packet, or "".
func (t *tracer) unfiltered(n *network, remote netip.Addr) string {
	s, _ := subnetOf(n.subnets, t.src)
	if !contains(prefixesOf(n.subnets), t.src) {
		s, _ = subnetOf(n.subnets, t.dst)
	}
	switch {
	case n.router == nil || n.existingRouter(s) || contains(prefixesOf(n.subnets), remote):
		return "a machine's security groups apply only at Berth's router"
	case remote == t.src && n.router.gateway != nil && !contains(slices.Concat(t.private(n.router), n.router.sitePrefixes()), remote):
	case !slices.Contains([]uint8{1, 6, 58}, familyOf(t.dst).protocol(t.ports)):
		return "a machine's security groups apply only to TCP and ping, except from outside"
	}
	return ""
}

// silenceStandbys keeps all nodes but the gateway from answering IPv6 hosts for a network's router, as OVN would.
// The physical switch could otherwise learn the router's MAC address at a node that drops its packets.
// Package flows recognizes this ACL by its priority.
func (p *projection) silenceStandbys(n *network, sw ref) {
	if r := n.router; len(ipv6.prefixes(prefixesOf(n.subnets))) > 0 && len(p.active(p.space(r.namespace).claims[r.owner])) > 0 {
		standby := `!is_chassis_resident("cr-` + r.externalPortName() + `")`
		p.acl(sw, egress, priorityGuard, drop, egress.ofPort(n.routerLinkName()), "nd_na", standby).Options = afterLoadBalancing
	}
}
