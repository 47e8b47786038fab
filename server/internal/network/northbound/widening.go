package northbound

import (
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/tenantnet"
)

// An instance from before a widening sends packets for the new addresses to its router, which passes them
// back to the switch. Its router and DNS server keep their addresses, even if the subnet now starts lower.

func formerOf(subnets []tenantnet.Subnet) (all []netip.Prefix) {
	for _, s := range subnets {
		all = append(all, prefixesOf(s.Former)...)
	}
	return all
}

// served returns the subnets in which the network has a router address and a DNS address.
func (n *network) served() (all []tenantnet.Subnet) {
	for _, s := range n.subnets {
		all = append(all, s.Served()...)
	}
	return all
}

func (n *network) isDNS(a netip.Addr) bool {
	return slices.ContainsFunc(n.served(), func(s tenantnet.Subnet) bool { return s.DNS == a })
}

func (n *network) isGateway(a netip.Addr) bool {
	return slices.ContainsFunc(n.served(), func(s tenantnet.Subnet) bool { return s.Gateway == a })
}

// subnetsOf returns the subnets as a port knows them, IPv4 first.
func (n *network) subnetsOf(p *port) (all []tenantnet.Subnet) {
	for _, text := range p.GetGrant().GetAddresses() {
		granted, _ := netip.ParsePrefix(text)
		if s, ok := subnetOf(n.subnets, granted.Addr()); ok {
			all = append(all, s.As(granted))
		}
	}
	return all
}
