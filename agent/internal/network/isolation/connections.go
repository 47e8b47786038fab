package isolation

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/network/nodenet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// statusDNAT is the kernel's IPS_DST_NAT.
	statusDNAT   = 1 << 5
	echo4, echo6 = 8, 128
)

var wellKnownNAT64 = netip.MustParsePrefix("64:ff9b::/96")

// connections returns the table that decides where confined members may connect.
func (b Bridge) connections() *table {
	t := b.newTable(nftables.TableFamilyINet)
	if !slices.ContainsFunc(b.Members, confined) {
		return t
	}
	input := t.addHook("input", nftables.ChainHookInput, *nftables.ChainPriorityFilter)
	forward := t.addHook("forward", nftables.ChainHookForward, *nftables.ChainPriorityFilter)
	for _, c := range []*chain{input, forward} {
		c.add(inPort.isNot([]byte(b.Name)), accept)
		c.add(conntrack(expr.CtKeySTATE).hasAny(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept)
	}
	for _, subnet := range b.Subnets {
		f := familyOf(subnet.Addr())
		sources := t.addAddresses("confined", f, b.Members, confined)
		exceptions := b.exceptions(t, f)
		input.add(f.match(), sources.has(f.source), jump(b.toNode(t, subnet, exceptions)))
		forward.add(f.match(), sources.has(f.source), jump(b.toOthers(t, subnet, exceptions)))
	}
	return t
}

// exceptions returns a chain that accepts what the operator allows, and the nodes' published ports.
func (b Bridge) exceptions(t *table, f family) *chain {
	endpoints := t.addSet("endpoints"+f.suffix, f.destination, destinationPort)
	for _, e := range b.Policy.Rules.Endpoints {
		if f.has(e.Addr()) {
			endpoints.add(e.Addr().AsSlice(), uint16Bytes(e.Port()))
		}
	}
	c := t.addChain("exceptions" + f.suffix)
	c.add(t.addPrefixes("allowed", f, b.Policy.Rules.Allowed).has(f.destination), accept)
	c.add(protocol.is([]byte{unix.IPPROTO_TCP}), endpoints.has(f.destination, destinationPort), accept)
	c.add(t.addPorts("published", f, b.Policy.Published).has(f.destination, protocol, destinationPort), accept)
	return c
}

// toNode returns the chain for new connections to any address of the node.
func (b Bridge) toNode(t *table, subnet netip.Prefix, exceptions *chain) *chain {
	f := familyOf(subnet.Addr())
	c, gateway := t.addChain("to-node"+f.suffix), f.destination.is(subnet.Addr().Next().AsSlice())
	if subnet.Addr().Is4() {
		guests := t.addAddresses("guests", f, b.Members, func(m Member) bool { return m.Guest }).has(f.source)
		c.add(gateway, icmp(unix.IPPROTO_ICMP, echo4), accept)
		c.add(guests, toPort(unix.IPPROTO_UDP, dhcpPort), accept)
		c.add(guests, gateway, toPort(unix.IPPROTO_UDP, dnsPort), accept)
		c.add(guests, gateway, toPort(unix.IPPROTO_TCP, dnsPort), accept)
	} else {
		c.add(gateway, icmp(unix.IPPROTO_ICMPV6, echo6), accept)
		c.add(icmp(unix.IPPROTO_ICMPV6, neighborSolicitation), accept)
		c.add(icmp(unix.IPPROTO_ICMPV6, neighborAdvertisement), accept)
	}
	c.add(jump(exceptions))
	c.add(t.addPrefixes("pools", f, b.Policy.Rules.Published).has(f.destination), accept) // the node may hold a load balancer's address
	c.add(drop)
	return c
}

// toOthers returns the chain for new connections that the node forwards. Mapped ports are already translated.
func (b Bridge) toOthers(t *table, subnet netip.Prefix, exceptions *chain) *chain {
	f := familyOf(subnet.Addr())
	c := t.addChain("to-others" + f.suffix)
	for _, scope := range t.addScopes(f, b.Members) {
		c.add(scope.has(f.source), scope.has(f.destination), accept)
	}
	c.add(t.addPorts("private", f, b.privatePorts()).has(f.destination, protocol, destinationPort), drop)
	c.add(f.destination.within(subnet), conntrack(expr.CtKeySTATUS).hasAny(statusDNAT), accept)
	c.add(f.destination.within(subnet), drop)
	c.add(jump(exceptions))
	c.add(t.addPrefixes("denied", f, withNAT64(b.Policy.Rules.Denied)).has(f.destination), drop)
	return c
}

// privatePorts returns the members' private ports at their own addresses, as disjoint ranges.
func (b Bridge) privatePorts() (all []berthv1.PortRange) {
	for _, m := range b.Members {
		for _, a := range m.Addresses {
			for _, r := range m.Private {
				r.Address = a.String()
				all = append(all, r)
			}
		}
	}
	return nodenet.MergePorts(all)
}

// withNAT64 adds the addresses that a translator maps to the IPv4 prefixes (RFC 6052).
func withNAT64(prefixes []netip.Prefix) []netip.Prefix {
	all := slices.Clone(prefixes)
	for _, p := range prefixes {
		if p.Addr().Is4() {
			all = append(all, nodenet.Translated(wellKnownNAT64, p))
		}
	}
	return all
}
