package northbound

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/network/tenantnet"
)

// Match expressions are built only from parsed addresses, numbers, hashes and quoted names.

// family is an address family, named as in match expressions.
type family string

const (
	ipv4 family = "ip4"
	ipv6 family = "ip6"
)

var families = []family{ipv4, ipv6}

func familyOf(a netip.Addr) family {
	if a.Is4() {
		return ipv4
	}
	return ipv6
}

func (f family) title() string { return "IPv" + string(f[2:]) }

// has reports whether an address is of the family.
func (f family) has(a netip.Addr) bool { return familyOf(a) == f }

// all returns the prefix of a default route.
func (f family) all() netip.Prefix {
	if f == ipv4 {
		return netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	}
	return netip.PrefixFrom(netip.IPv6Unspecified(), 0)
}

// prefixes returns the prefixes that are of the family.
func (f family) prefixes(all []netip.Prefix) (some []netip.Prefix) {
	for _, p := range all {
		if f.has(p.Addr()) {
			some = append(some, p)
		}
	}
	return some
}

// in returns a match for the field "src" or "dst". values must not be empty.
func (f family) in(field string, values []string) string {
	return fmt.Sprintf("%s.%s == {%s}", f, field, strings.Join(values, ", "))
}

// anyIn returns a match for addresses of both families. It is false if there are no prefixes.
func anyIn(field string, prefixes []netip.Prefix) string {
	var parts []string
	for _, f := range families {
		if some := f.prefixes(prefixes); len(some) > 0 {
			parts = append(parts, f.in(field, texts(some)))
		}
	}
	if len(parts) == 0 {
		return "0"
	}
	return "(" + strings.Join(parts, " || ") + ")"
}

func and(parts ...string) string { return strings.Join(parts, " && ") }

// portsMatch returns the match for an element of a rule's ports.
func (f family) portsMatch(p tenantnet.Ports) string {
	switch {
	case p.Number != 0:
		return fmt.Sprintf("ip.proto == %d", p.Number)
	case p.Protocol == "icmp":
		return "icmp" + string(f[2:])
	case p.First == 0:
		return p.Protocol
	case p.First == p.Last:
		return fmt.Sprintf("%s.dst == %d", p.Protocol, p.First)
	}
	return fmt.Sprintf("(%[1]s.dst >= %[2]d && %[1]s.dst <= %[3]d)", p.Protocol, p.First, p.Last)
}

// direction is the direction of traffic as a workload sees it.
type direction struct {
	name string
	// pipeline is OVN's name, port the field that has the workload's port, and remote the field that
	// has the other side's address.
	pipeline, port, remote string
}

var (
	ingress = direction{"ingress", "to-lport", "outport", "src"}
	egress  = direction{"egress", "from-lport", "inport", "dst"}
)

func (d direction) ofPort(name string) string  { return d.port + " == " + strconv.Quote(name) }
func (d direction) ofGroup(name string) string { return d.port + " == @" + name }

// The priorities of ACLs.
const (
	priorityDefault  = 1000 + iota
	priorityRestrict // ends the default of open egress
	priorityAllow
	priorityGuard // against forged packets
	priorityInfrastructure
)

// The actions of ACLs.
const (
	allow     = "allow-related"
	stateless = "allow-stateless"
	drop      = "drop"
)

// afterLoadBalancing moves an egress ACL to a second stage. A packet must pass both.
var afterLoadBalancing = map[string]string{"apply-after-lb": "true"}

// acl adds an ACL to a switch or a port group.
func (p *projection) acl(parent ref, d direction, priority int, action string, match ...string) *acl {
	m := &acl{Direction: d.pipeline, Priority: priority, Action: action, Match: and(match...)}
	p.add(fmt.Sprint(parent.uuid, d.name, priority, action, m.Match), m, parent)
	return m
}
