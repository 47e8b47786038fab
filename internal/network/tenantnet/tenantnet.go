// Package tenantnet holds the conventions of tenant networks that servers and agents share: the
// reserved addresses, the MTU, the names of OVN's objects and the node attributes. It does no I/O.
package tenantnet

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Node attributes.
const (
	// AttrDatapath is "kernel" or "userspace" on a node that can run attachments. The node's ID is
	// the name of its chassis.
	AttrDatapath = berthv1.AttributeOVNDatapath
	// AttrChassis is the name of a node's chassis in an OVN that Berth does not run.
	AttrChassis = "ovn.chassis"
	// AttrAddress is the IP address of a node's tunnels.
	AttrAddress = "ovn.address"
	// AttrProblem is the reason why a node has no AttrDatapath although tenant networks are enabled.
	AttrProblem = berthv1.AttributeOVNProblem
	// AttrPhysical, followed by the name of a physical network, is "up" or "down" on a node that is
	// connected to that network.
	AttrPhysical = berthv1.AttributeOVNPhysical
)

// Uplink returns the name in OVN by which external networks refer to a physical network. Nodes map it
// to the same bridge, but give it no MAC address of their own. With one, a node that becomes a gateway
// through a change of priority would keep replacing the router's MAC address (OVN 23.03).
func Uplink(physical string) string { return physical + ".uplink" }

// Chassis returns the name of a node's chassis.
func Chassis(node *berthv1.Node) string {
	return cmp.Or(node.GetAttributes()[AttrChassis], node.GetId())
}

// Overhead of Geneve with OVN's options on an IPv4 underlay.
const geneveOverhead = 58

// MTU returns the MTU of a network. ovn may be nil.
func MTU(network *berthv1.TenantNetwork, ovn *berthv1.OVN) uint32 {
	if network.GetPhysical() != nil {
		return cmp.Or(network.GetMtu(), 1500)
	}
	return cmp.Or(network.GetMtu(), cmp.Or(ovn.GetUnderlayMtu(), 1500)-geneveOverhead)
}

// Subnet is a subnet of a network, with its reserved addresses.
type Subnet struct {
	Prefix netip.Prefix
	// Gateway is the address of Berth's router, and DNS that of its DNS server on each node.
	Gateway, DNS netip.Addr
	// Router is the default router: Gateway, or an existing router on a physical network.
	Router netip.Addr
	// Former are the narrower subnets that instances still have after a widening. See WithFormer.
	Former []Subnet
	// Routed is set for a routed block of an external network, and Via is its next hop, if any. See Blocks.
	Routed bool
	Via    netip.Addr
}

// Subnets returns the subnets of a valid network, IPv4 first.
func Subnets(network *berthv1.TenantNetwork) (subnets []Subnet) {
	for _, text := range network.GetSubnets() {
		prefix, err := netip.ParsePrefix(text)
		if err != nil {
			continue
		}
		first := prefix.Masked().Addr().Next()
		s := Subnet{Prefix: prefix.Masked(), Gateway: first, DNS: first.Next(), Router: first}
		for _, text := range network.GetRouterAddresses() {
			if router, _ := netip.ParseAddr(text); prefix.Contains(router) {
				s.Router = router
			}
		}
		subnets = append(subnets, s)
	}
	slices.SortFunc(subnets, func(a, b Subnet) int { return a.Prefix.Addr().Compare(b.Prefix.Addr()) })
	return subnets
}

// ParseRange parses "FIRST-LAST" or a single address.
func ParseRange(text string) (first, last netip.Addr, ok bool) {
	low, high, _ := strings.Cut(text, "-")
	first, _ = netip.ParseAddr(strings.TrimSpace(low))
	last, _ = netip.ParseAddr(strings.TrimSpace(cmp.Or(high, low)))
	return first, last, first.IsValid() && first.BitLen() == last.BitLen() && first.Zone()+last.Zone() == "" && !last.Less(first)
}

// Switch returns the name of a network's logical switch. Names of resources have no dots.
func Switch(namespace, network string) string { return "berth." + namespace + "." + network }

// DNSPort returns the name of a network's port of type localport, which has the addresses Subnet.DNS.
func DNSPort(namespace, network string) string { return Switch(namespace, network) + ".dns" }

// DNSMAC is the MAC address of every DNSPort.
const DNSMAC = "02:be:00:00:00:53"

// MirrorMACPrefix starts the MAC addresses from which nodes send the copies of a traffic mirror.
const MirrorMACPrefix = "02:be:00:54:"
