package northbound

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/network/tenantnet"
)

// filter reports whether a port lets the packet pass, and why. It mirrors the ACLs in network.go and
// groups.go.
func (t *tracer) filter(n *network, p *port, d direction) (allowed bool, reason string) {
	remote := t.src
	if d == egress {
		remote = t.dst
	}
	if why := t.unfiltered(n, remote); p.machine && why != "" {
		return true, d.name + " allowed (" + why + ")"
	}
	if d == egress && t.deniedByPolicy(n, p) {
		return false, "the egress policy denies " + remote.String() + "; an operator can add it to allow_addresses"
	}
	if n.isDNS(remote) {
		return true, d.name + " allowed (DNS server)"
	}
	for _, set := range p.sets {
		if d == ingress && set.kind == kindService && slices.ContainsFunc(t.space(n.namespace).listeners[set.name], t.matchesPorts) {
			return true, "ingress allowed (listener of the load balancer)"
		}
	}
	if d == ingress && p.ungrouped() {
		if contains(prefixesOf(n.subnets), remote) {
			return true, "ingress allowed (default: same network)"
		}
		return false, fmt.Sprintf("without security groups, only network %q may connect", n.name)
	}
	var deciding []string
	portAllowed := false
	for _, name := range p.attach.GetSecurityGroups() {
		rules := rulesOf(t.space(n.namespace).groups[name], d)
		if d == ingress || len(rules) > 0 {
			deciding = append(deciding, strconv.Quote(name))
		}
		for _, r := range rules {
			if len(r.ports) > 0 && !slices.ContainsFunc(r.ports, t.matchesPorts) {
				continue
			}
			portAllowed = true
			reason = fmt.Sprintf("%s allowed by security group %q, rule %d", d.name, name, r.number)
			if len(r.peers) == 0 {
				return true, reason
			}
			if i := slices.IndexFunc(r.peers, func(peer tenantnet.Peer) bool { return t.matchesPeer(n, peer, remote) }); i >= 0 {
				return true, reason + " (" + r.peerTexts[i] + ")"
			}
		}
	}
	switch {
	case d == egress && len(deciding) == 0:
		return true, "egress allowed (default)"
	case len(deciding) == 0:
		return false, "the instance's job was purged"
	case len(deciding) == 1:
		reason = "security group " + deciding[0] + " has"
	default:
		reason = "security groups " + strings.Join(deciding, ", ") + " have"
	}
	if reason += fmt.Sprintf(" no %s rule for %s", d.name, t.ports); portAllowed {
		reason += map[direction]string{ingress: " from ", egress: " to "}[d] + remote.String()
	}
	return false, reason
}

// protocol returns the IP protocol number.
func (f family) protocol(p tenantnet.Ports) uint8 {
	if p.Protocol == "icmp" && f == ipv6 {
		return 58
	}
	return max(p.Number, map[string]uint8{"icmp": 1, "tcp": 6, "udp": 17, "sctp": 132}[p.Protocol])
}

func (t *tracer) matchesPorts(p tenantnet.Ports) bool {
	f := familyOf(t.dst)
	return f.protocol(p) == f.protocol(t.ports) && (p.First == 0 || p.First <= t.ports.First && t.ports.First <= p.Last)
}

func (t *tracer) matchesPeer(from *network, peer tenantnet.Peer, a netip.Addr) bool {
	n, ok := first(t.reachable(from), func(n *network) bool { return contains(prefixesOf(n.subnets), a) })
	if peer.Prefix.IsValid() || !ok {
		return peer.Prefix.Contains(a)
	}
	set, ok := setOf(n.namespace, peer)
	if !ok {
		return peer.Network == n.name
	}
	return slices.ContainsFunc(t.portsAt(n, a), func(p *port) bool {
		return slices.Contains(p.sets, set) && slices.Contains(slices.Concat(p.addresses, p.virtualIPs()), a)
	})
}
