package tenantnet

import (
	"cmp"
	"net/netip"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Blocks returns the subnets of an external network in the order of its spec, and then its routed blocks.
// The Router of a routed block is its next hop, or else the router of the first subnet of its family.
func Blocks(n *berthv1.ExternalNetwork) (blocks []Subnet) {
	for _, text := range n.GetSubnets() {
		blocks = append(blocks, Subnets(&berthv1.TenantNetwork{Subnets: []string{text}, RouterAddresses: n.GetRouterAddresses()})...)
	}
	for _, routed := range n.GetRouted() {
		prefix, err := ParsePrefix(routed.GetSubnet())
		via, _ := ParseAddress(routed.GetVia())
		if i := slices.IndexFunc(blocks, func(s Subnet) bool { return s.Router.Is4() == prefix.Addr().Is4() }); err == nil && i >= 0 {
			blocks = append(blocks, Subnet{Prefix: prefix, Routed: true, Via: via, Router: cmp.Or(via, blocks[i].Router)})
		}
	}
	return blocks
}

// Hosts returns the addresses that a host can have.
func (s Subnet) Hosts() Range {
	if s.Routed {
		return Span(s.Prefix)
	}
	return Hosts(s.Prefix)
}

// Interface returns an address of the subnet with the prefix length that an interface needs.
func (s Subnet) Interface(a netip.Addr) netip.Prefix {
	if s.Routed {
		return netip.PrefixFrom(a, a.BitLen())
	}
	return netip.PrefixFrom(a, s.Prefix.Bits())
}
