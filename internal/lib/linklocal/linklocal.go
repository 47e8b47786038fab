// Package linklocal identifies the addresses that requests on a user's behalf must not reach,
// because cloud metadata services there hand out the host's credentials. Agents apply it to
// downloads, and servers to webhooks.
package linklocal

import (
	"net/netip"
	"slices"
)

var prefixes = []netip.Prefix{
	netip.MustParsePrefix("169.254.0.0/16"),
	netip.MustParsePrefix("fe80::/10"),
	netip.MustParsePrefix("64:ff9b::169.254.0.0/112"), // through NAT64
	// Metadata services outside the link-local ranges.
	netip.MustParsePrefix("fd00:ec2::/64"),
	netip.MustParsePrefix("fd20:ce::254/128"),
	netip.MustParsePrefix("100.100.100.200/32"),
}

// Contains reports whether ip is a link-local or metadata address.
func Contains(ip netip.Addr) bool {
	ip = ip.WithZone("").Unmap() // prefixes match neither zoned nor mapped addresses
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(ip) })
}
