package northbound

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// portSet adds the port groups of a security group or a service, and the rules of a security group.
//
// There is one port group for each network on which the set has members. OVN derives address sets
// from them, and a rule uses only those of reachable networks. So a network with the same subnet
// does not match.
func (p *projection) portSet(s *space) {
	var group *berthv1.SecurityGroup
	if p.owner.kind == kindGroup {
		group = s.groups[p.owner.name]
	}
	for _, n := range sortedValues(s.networks) {
		if !p.usage.has(p.owner, n) {
			continue
		}
		pg, name := p.addGroup(n.name)
		if p.owner.kind == kindService {
			p.serviceRules(s, n, pg, name)
		}
		machines := p.usage.machinesOf(p.owner, n)
		if len(group.GetEgress()) > 0 {
			p.acl(pg, egress, priorityRestrict, drop, egress.ofGroup(name), "ip").Options = n.egressStage()
			for _, f := range families {
				p.machineACL(n, egress, priorityRestrict, drop, f, machines, f.opening())
			}
		}
		reachable := p.reachable(n)
		for _, d := range []direction{ingress, egress} {
			for _, r := range rulesOf(group, d) {
				for _, subnet := range n.subnets {
					if match, ok := p.ruleMatch(r, d, familyOf(subnet.Gateway), reachable); ok {
						if m := p.acl(pg, d, priorityAllow, allow, d.ofGroup(name), match); d == egress {
							m.Options = n.egressStage()
						}
						p.machineACL(n, d, priorityAllow, "allow", familyOf(subnet.Gateway), machines, match)
					}
				}
			}
		}
	}
}

// rule is a parsed SecurityRule. Empty lists match everything.
type rule struct {
	number int // from 1
	ports  []tenantnet.Ports
	peers  []tenantnet.Peer
	// peerTexts are the peers as the user wrote them.
	peerTexts []string
}

// rulesOf returns the rules of a group, which may be nil. A rule that does not parse allows nothing.
func rulesOf(group *berthv1.SecurityGroup, d direction) (rules []rule) {
	given := group.GetIngress()
	if d == egress {
		given = group.GetEgress()
	}
	for i, spec := range given {
		r, valid := rule{number: i + 1, peerTexts: slices.Concat(spec.GetFrom(), spec.GetTo())}, true
		for _, text := range spec.GetPorts() {
			ports, err := tenantnet.ParsePorts(text)
			r.ports, valid = append(r.ports, ports), valid && err == nil
		}
		for _, text := range r.peerTexts {
			peer, err := tenantnet.ParsePeer(text)
			r.peers, valid = append(r.peers, peer), valid && err == nil
		}
		if valid {
			rules = append(rules, r)
		}
	}
	return rules
}

// setOf returns the security group or service that a peer names.
func setOf(namespace string, peer tenantnet.Peer) (owner, bool) {
	if peer.Service != "" {
		return owner{kindService, namespace, peer.Service}, true
	}
	return owner{kindGroup, namespace, peer.Group}, peer.Group != ""
}

// ruleMatch returns the match of a rule for one family. It returns false if nothing can match.
func (p *projection) ruleMatch(r rule, d direction, f family, reachable []*network) (string, bool) {
	match := []string{string(f)}
	if len(r.peers) > 0 {
		var values []string
		for _, peer := range r.peers {
			values = append(values, p.peerValues(peer, f, reachable)...)
		}
		if len(values) == 0 {
			return "", false
		}
		match = append(match, f.in(d.remote, values))
	}
	if len(r.ports) > 0 {
		var alternatives []string
		for _, ports := range r.ports {
			alternatives = append(alternatives, f.portsMatch(ports))
		}
		match = append(match, "("+strings.Join(alternatives, " || ")+")")
	}
	return and(match...), true
}

// peerValues returns the addresses and address sets of a peer.
func (p *projection) peerValues(peer tenantnet.Peer, f family, reachable []*network) (values []string) {
	if peer.Prefix.IsValid() {
		return texts(f.prefixes([]netip.Prefix{peer.Prefix}))
	}
	for _, n := range reachable {
		if set, ok := setOf(n.namespace, peer); ok && p.usage.has(set, n) {
			values = append(values, "$"+p.groupName(set, n.name)+"_"+string(f))
			for _, a := range slices.SortedFunc(maps.Keys(p.usage.sets[membersOf{set, n.name}]), netip.Addr.Compare) {
				if _, inside := subnetOf(n.subnets, a); inside && f.has(a) {
					values = append(values, a.String())
				}
			}
		} else if peer.Network == n.name {
			values = append(values, texts(f.prefixes(prefixesOf(n.subnets)))...)
		}
	}
	return values
}
