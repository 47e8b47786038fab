package isolation

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/network/nodenet"
)

const (
	// beforeNAT is the priority of the bridge's chains. They see a frame before br_netfilter translates it, so a
	// connection to a mapped port still has the node's address.
	beforeNAT = -200

	neighborSolicitation, neighborAdvertisement = 135, 136
	dnsPort, dhcpPort                           = 53, 67
)

var (
	linkLocal6 = netip.MustParsePrefix("fe80::/10")
	isARP      = etherType.is(uint16Bytes(unix.ETH_P_ARP))
	multicast  = destinationMAC.masked([]byte{1}).isNot(nil)
)

func confined(m Member) bool { return m.Confined }

func exempt(m Member) bool { return m.Exempt }

func needsRules(m Member) bool { return m.Confined || m.Scope != "" && !m.Exempt }

// frames returns the table that filters the bridge's frames.
func (b Bridge) frames() *table {
	t := b.newTable(nftables.TableFamilyBridge)
	if !slices.ContainsFunc(b.Members, needsRules) {
		return t
	}
	in := t.addHook("prerouting", nftables.ChainHookPrerouting, beforeNAT)
	if slices.ContainsFunc(b.Members, confined) {
		b.checkPorts(t, in)
	}
	for _, f := range families {
		scopes := t.addScopes(f, b.Members)
		if len(scopes) < 2 {
			continue
		}
		all := t.addAddresses("separated", f, b.Members, func(m Member) bool { return m.Scope != "" })
		between := t.addChain("between" + f.suffix)
		in.add(f.match(), all.has(f.source), all.has(f.destination), jump(between))
		for _, scope := range scopes {
			between.add(scope.has(f.source), scope.has(f.destination), back)
		}
		if slices.ContainsFunc(b.Members, exempt) {
			old := t.addAddresses("exempt", f, b.Members, exempt)
			between.add(old.has(f.source), old.has(f.destination), back)
		}
		between.add(drop)
	}
	return t
}

// owners holds what the ports of confined members may use.
type owners struct {
	// addresses and macs are keyed by port and value. addresses has a set for each of the families.
	addresses map[string]*set
	macs      *set
	// taken has the MAC addresses of the node and of all members.
	taken *set
}

// checkPorts adds the rules for the ports of confined members.
func (b Bridge) checkPorts(t *table, in *chain) {
	ports := t.addSet("ports", inPort)
	o := owners{addresses: map[string]*set{}, macs: t.addSet("port-macs", inPort, sourceMAC), taken: t.addSet("macs", sourceMAC)}
	for _, f := range families {
		o.addresses[f.suffix] = t.addSet("port-ip"+f.suffix, inPort, f.source)
	}
	o.taken.add(b.MAC)
	for _, m := range b.Members {
		for _, mac := range m.MACs {
			o.taken.add(mac)
		}
		if !m.Confined {
			continue
		}
		port := interfaceName(m.Port)
		ports.add(port)
		for _, mac := range m.MACs {
			o.macs.add(port, mac)
		}
		for _, a := range m.Addresses {
			o.addresses[familyOf(a).suffix].add(port, a.AsSlice())
		}
	}
	forward := t.addHook("forward", nftables.ChainHookForward, beforeNAT)
	out := t.addHook("postrouting", nftables.ChainHookPostrouting, beforeNAT)
	flooded := t.addChain("flooded")
	flooded.add(isARP, back)
	flooded.add(ipv6.match(), icmp(unix.IPPROTO_ICMPV6, neighborSolicitation), back)
	flooded.add(drop) // it would reach other namespaces
	check := func(kind string, from, to field) {
		in.add(ports.has(from), jump(b.checkSource(t.addChain("from-"+kind), o, from)))
		forward.add(multicast, ports.has(from), jump(flooded))
		forward.add(multicast, ports.has(to), jump(flooded))
		out.add(ports.has(to), jump(checkDestination(t.addChain("to-"+kind), o, to)))
	}
	check("veth", inPort, outPort)
	if slices.ContainsFunc(b.Members, func(m Member) bool { return m.Confined && m.Guest }) {
		check("tap", inPort.prefix(nodenet.TapPrefixLen), outPort.prefix(nodenet.TapPrefixLen))
	}
}

// checkSource fills a chain that drops the frames of a port with another's source address.
func (b Bridge) checkSource(c *chain, o owners, port field) *chain {
	own4, own6 := o.addresses[ipv4.suffix], o.addresses[ipv6.suffix]
	c.add(o.taken.has(sourceMAC), o.macs.lacks(port, sourceMAC), drop)
	c.add(isARP, own4.has(port, arpSender), back)
	c.add(isARP, arpSender.is(nil), back) // a probe for a duplicate address
	c.add(ipv4.match(), ipv4.source.is(nil), ipv4.destination.is([]byte{255, 255, 255, 255}), toPort(unix.IPPROTO_UDP, dhcpPort), back)

	advertisement := append(ipv6.match(), icmp(unix.IPPROTO_ICMPV6, neighborAdvertisement)...)
	c.add(advertisement, own6.has(port, neighborTarget), accept)
	c.add(advertisement, drop)
	solicitation := append(ipv6.match(), icmp(unix.IPPROTO_ICMPV6, neighborSolicitation)...)
	for _, source := range [][]expr.Any{own6.has(port, ipv6.source), ipv6.source.within(linkLocal6), ipv6.source.is(nil)} {
		c.add(solicitation, source, accept)
	}
	for _, subnet := range b.Subnets {
		f := familyOf(subnet.Addr())
		own := append(f.match(), o.addresses[f.suffix].has(port, f.source)...)
		c.add(own, f.destination.within(subnet), back)
		// Packets for other networks must pass the node's rules, and no neighbor may route them.
		c.add(own, destinationMAC.is(b.MAC), back)
	}
	c.add(ipv4.match(), own4.has(port, ipv4.source), multicast, toPort(unix.IPPROTO_UDP, dhcpPort), back)
	c.add(drop)
	return c
}

// checkDestination fills a chain that keeps other members' packets from a port. The bridge floods frames for
// unknown MAC addresses, and a guest chooses its own.
func checkDestination(c *chain, o owners, port field) *chain {
	c.add(multicast, back)
	c.add(isARP, back)
	for _, kind := range []byte{neighborSolicitation, neighborAdvertisement} {
		c.add(ipv6.match(), icmp(unix.IPPROTO_ICMPV6, kind), back)
	}
	for _, f := range families {
		c.add(f.match(), o.addresses[f.suffix].has(port, f.destination), back)
	}
	c.add(drop)
	return c
}
