package tenantnet

import (
	"iter"
	"net/netip"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A grant never changes, because Berth cannot reconfigure a guest. After a subnet is widened, an older
// instance therefore keeps its prefix length, router and DNS server until its next allocation.

// Widens reports whether p, which may have host bits, is a smaller part of the subnet.
func (s Subnet) Widens(p netip.Prefix) bool {
	return s.Prefix.Bits() < p.Bits() && s.Prefix.Contains(p.Addr())
}

// WithFormer is like Subnets, and derives Subnet.Former from the network's ports.
func WithFormer(network *berthv1.TenantNetwork, ports iter.Seq[*berthv1.NetworkPort]) []Subnet {
	subnets := Subnets(network)
	for port := range ports {
		for _, text := range port.GetGrant().GetAddresses() {
			p, _ := netip.ParsePrefix(text)
			for i, s := range subnets {
				if s.Widens(p) && s.As(p).Prefix == s.Prefix {
					subnets[i].Former = append(subnets[i].Former, Subnets(&berthv1.TenantNetwork{Subnets: []string{text}, RouterAddresses: network.GetRouterAddresses()})...)
				}
			}
		}
	}
	for _, s := range subnets {
		slices.SortFunc(s.Former, func(a, b Subnet) int { return a.Prefix.Compare(b.Prefix) })
	}
	return subnets
}

// As returns the subnet as the holder of a granted address knows it.
func (s Subnet) As(granted netip.Prefix) Subnet {
	for _, f := range s.Former {
		if f.Prefix == granted.Masked() {
			return f
		}
	}
	return s
}

// Served returns the subnet, and the former ones that have other router and DNS addresses.
func (s Subnet) Served() []Subnet {
	all := []Subnet{s}
	for _, f := range s.Former {
		if !slices.ContainsFunc(all, func(o Subnet) bool { return o.DNS == f.DNS }) {
			all = append(all, f)
		}
	}
	return all
}
