package tenantnet

import (
	"net/netip"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// AttrSite is the prefix of the attributes for the kinds "bgp", "vpn" and "nat64". Each is "true" on a
// node that runs OVN and has the kind's daemon. With "network", the node can serve DNS to machines.
const AttrSite = "sites."

// The subnets of the link between a router and an appliance. The router has the first address of
// each, and the appliance the second. All links can share them, because every route names its port.
var (
	ApplianceLink4 = netip.MustParsePrefix("169.254.1.0/30")
	ApplianceLink6 = netip.MustParsePrefix("fd3b:e27f:64a1::/126")
)

// WellKnownNAT64 is the prefix of RFC 6052, which must not be used for private IPv4 addresses.
var WellKnownNAT64 = netip.MustParsePrefix("64:ff9b::/96")

// MachineDNSPort returns the name of the logical port at which one node serves DNS to a network's machines.
func MachineDNSPort(namespace, network string) string {
	return DNSPort(namespace, network) + ".machines"
}

// ServesMachines reports whether Berth's DNS server may answer on a physical network. routed is set if Berth's
// router is on it. On an existing network, another host may have the server's address, so dns_servers must name it.
func ServesMachines(n *berthv1.TenantNetwork, routed bool) bool {
	existing := len(n.GetRouterAddresses()) > 0 || len(n.GetRanges()) > 0 && !routed
	own := func(text string) bool {
		a, _ := netip.ParseAddr(text)
		return slices.ContainsFunc(Subnets(n), func(s Subnet) bool { return s.DNS == a })
	}
	return n.GetPhysical() != nil && (len(n.GetDnsServers()) == 0 && !existing || slices.ContainsFunc(n.GetDnsServers(), own))
}

// Resolver describes the DNS server of a network's subnets to an appliance.
func Resolver(network string, subnets []Subnet) *berthv1.ApplianceResolver {
	r := &berthv1.ApplianceResolver{Network: network}
	for _, s := range subnets {
		r.Addresses = append(r.Addresses, netip.PrefixFrom(s.DNS, s.Prefix.Bits()).String())
	}
	return r
}
