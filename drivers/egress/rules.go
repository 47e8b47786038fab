package egress

import (
	"net/netip"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// linkLocal is denied to operators too, because cloud metadata services there hand out the host's credentials.
var linkLocal = parsePrefixes([]string{"169.254.0.0/16", "fe80::/10", "fd00:ec2::/64", "fd20:ce::254/128", "100.100.100.200/32"})

// loopback includes the unspecified addresses, which Linux also connects to the host itself.
var loopback = parsePrefixes([]string{"127.0.0.0/8", "0.0.0.0/8", "::/96"})

// nat64 is the well-known prefix whose addresses a translator maps to IPv4 (RFC 6052).
var nat64 = netip.MustParsePrefix("64:ff9b::/96")

// Rules decide which addresses a tenant may reach. They are plain values, so that a firewall can
// enforce the same decision as Allows: accept Allowed and Endpoints, drop Denied, and accept the rest.
// The prefixes of a list may overlap.
type Rules struct {
	// Denied are loopback, link-local and metadata addresses, the nodes, and the management, storage
	// and BMC networks.
	Denied []netip.Prefix
	// Allowed are the operator's exceptions.
	Allowed []netip.Prefix
	// Endpoints are the exceptions for one TCP port: the operator's, the API and the S3 gateways.
	Endpoints []netip.AddrPort
	// Published are the ranges of floating IPs and load balancers. They are not in Denied.
	Published []netip.Prefix
}

// NewRules returns the rules in the status of the cluster's egress_policy. Without a status, they
// deny only loopback, link-local and metadata addresses.
func NewRules(status *berthv1.EgressPolicyStatus) Rules {
	r := Rules{
		Denied:    slices.Concat(loopback, linkLocal, parsePrefixes(status.GetDenied())),
		Allowed:   parsePrefixes(status.GetAllowed()),
		Published: parsePrefixes(status.GetPublished()),
	}
	for _, text := range status.GetEndpoints() {
		if endpoint, err := netip.ParseAddrPort(text); err == nil {
			r.Endpoints = append(r.Endpoints, endpoint)
		}
	}
	return r
}

// Allows reports whether a tenant may open a TCP connection to target.
func (r Rules) Allows(target netip.AddrPort) bool {
	target = netip.AddrPortFrom(canonical(target.Addr()), target.Port())
	return !contains(r.Denied, target.Addr()) || r.excepts(target)
}

func (r Rules) excepts(target netip.AddrPort) bool {
	return contains(r.Allowed, target.Addr()) || slices.Contains(r.Endpoints, target)
}

// canonical returns the address that a connection to ip reaches. Prefixes match neither zoned nor mapped addresses.
func canonical(ip netip.Addr) netip.Addr {
	if ip = ip.WithZone("").Unmap(); nat64.Contains(ip) {
		return netip.AddrFrom4([4]byte(ip.AsSlice()[12:]))
	}
	return ip
}

func contains(prefixes []netip.Prefix, ip netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(ip) })
}

// parsePrefixes parses prefixes that the leader has formatted.
func parsePrefixes(texts []string) (prefixes []netip.Prefix) {
	for _, text := range texts {
		if p, err := netip.ParsePrefix(text); err == nil {
			prefixes = append(prefixes, p)
		}
	}
	return prefixes
}
