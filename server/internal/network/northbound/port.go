package northbound

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const qosPriority = 100

// port is a port that an allocation holds, with the settings of its job.
type port struct {
	*berthv1.NetworkPort
	// attach is nil if the job version is gone. Such a port accepts no connections.
	attach *berthv1.NetworkAttach
	// primary is set for an instance's first attachment.
	primary bool
	// confined is set if its group has enforce_egress.
	confined bool
	// machine is set for a bare-metal machine; see machine.go.
	machine bool
	// chassis may bind the port. During a live migration, the second is the target.
	chassis []string
	// sets are its security groups and services.
	sets []owner
	// addresses are the granted ones, and allowed the further ones of the attach block.
	addresses []netip.Addr
	allowed   []netip.Prefix
}

func portOwner(p *berthv1.NetworkPort) owner {
	return owner{kindPort, p.GetNamespace(), p.GetGrant().GetNetwork() + "/" + p.GetGrant().GetPort()}
}

func (p *port) network() string { return p.GetGrant().GetNetwork() }

func instanceOf(p *berthv1.NetworkPort) string {
	return fmt.Sprintf("%s.%s[%d]", p.GetJob(), p.GetGroup(), p.GetIndex())
}

// newPort returns nil if no allocation holds the port.
func newPort(view *state.View, stored *berthv1.NetworkPort) *port {
	if len(stored.GetHolders()) == 0 {
		return nil
	}
	namespace := stored.GetNamespace()
	p := &port{NetworkPort: stored, attach: view.AttachOf(stored), addresses: stored.GetGrant().IPs()}
	for _, id := range stored.BoundNodes() {
		p.chassis = append(p.chassis, cmp.Or(tenantnet.Chassis(view.Node(id)), id))
		p.machine = view.Node(id).IsMachine()
	}
	newest := stored.GetHolders()[len(stored.GetHolders())-1]
	group := view.JobVersion(namespace, stored.GetJob(), newest.GetJobVersion()).GroupNamed(stored.GetGroup())
	p.confined = group.GetEnforceEgress()
	if attachments := group.GetNetwork().GetAttachments(); len(attachments) > 0 {
		p.primary = attachments[0].GetNetwork() == p.network()
	}
	for _, name := range p.attach.GetSecurityGroups() {
		p.sets = append(p.sets, owner{kindGroup, namespace, name})
	}
	for _, service := range group.GetServices() {
		// Only the replicas belong to the service of a load balancer, whose ports are open to every client.
		if name := service.GetName(); tenantnet.IsName(name) && (!tenantnet.IsProxyName(name) || name == stored.GetJob()) {
			p.sets = append(p.sets, owner{kindService, namespace, service.GetName()})
		}
	}
	slices.SortFunc(p.sets, func(a, b owner) int { return cmp.Compare(a.String(), b.String()) })
	p.sets = slices.Compact(p.sets)
	for _, text := range p.attach.GetAllowedAddresses() {
		if prefix, err := tenantnet.ParsePrefix(text); err == nil {
			p.allowed = append(p.allowed, prefix)
		}
	}
	return p
}

// virtualIPs returns the single addresses among the allowed ones, or those of a machine. They count
// as members of the port's sets, although OVN does not derive them from a logical port.
func (p *port) virtualIPs() (addresses []netip.Addr) {
	if p.machine {
		return slices.Clip(p.addresses)
	}
	for _, prefix := range p.allowed {
		if prefix.IsSingleIP() {
			addresses = append(addresses, prefix.Addr())
		}
	}
	return addresses
}

func (p *port) ungrouped() bool { return p.attach != nil && len(p.attach.GetSecurityGroups()) == 0 }

func (p *projection) port(s *space, port *port) {
	if port == nil || s.networks[port.network()] == nil {
		return
	}
	n, grant := s.networks[port.network()], port.GetGrant()
	if port.machine {
		p.machine(n, port)
		return
	}
	m := &switchPort{
		Name: grant.GetPort(), Addresses: []string{strings.Join(append([]string{grant.GetMac()}, texts(port.addresses)...), " ")},
		PortSecurity: []string{port.security()}, Options: map[string]string{"requested-chassis": strings.Join(port.chassis, ",")},
	}
	if len(port.chassis) > 1 { // QEMU sends RARP when the VM resumes on the target
		m.Options["activation-strategy"] = "rarp"
	}
	sw := p.ref(n.owner, tableSwitch, "")
	r := p.add("", m, sw, p.ref(n.owner, tablePortGroup, groupAll))
	if port.ungrouped() {
		r.parents = append(r.parents, p.ref(n.owner, tablePortGroup, groupUngrouped))
	}
	if port.confined && p.confines(n) {
		r.parents = append(r.parents, p.ref(n.owner, tablePortGroup, groupConfined), p.ref(exceptionsOwner, tablePortGroup, groupConfined))
	}
	for _, set := range port.sets {
		r.parents = append(r.parents, p.ref(set, tablePortGroup, n.name))
	}
	for _, subnet := range n.subnetsOf(port) {
		options := p.ref(n.owner, tableDHCP, n.dhcpKey(subnet, port.primary))
		if r.uses = append(r.uses, options); subnet.DNS.Is4() {
			m.DHCPv4 = &options.uuid
		} else {
			m.DHCPv6 = &options.uuid
		}
	}
	for _, mirror := range p.mirrorsOf(s, port) {
		r.uses, m.Mirrors = append(r.uses, mirror), append(m.Mirrors, mirror.uuid)
	}
	if n.spec.GetPhysical().GetTrunk() {
		m.PortSecurity = []string{grant.GetMac()}
		p.guardUntagged(port, sw)
	}
	p.qos(port, sw)
}

// security returns the addresses that a port may use, in the format of the column port_security.
func (p *port) security() string {
	parts := []string{p.GetGrant().GetMac()}
	for _, text := range p.GetGrant().GetAddresses() {
		// With its prefix length, an IPv4 address also receives the subnet's broadcasts.
		if prefix, err := netip.ParsePrefix(text); err == nil && prefix.Addr().Is4() && prefix != prefix.Masked() {
			parts = append(parts, prefix.String())
		} else if err == nil {
			parts = append(parts, prefix.Addr().String())
		}
	}
	return strings.Join(append(parts, texts(p.allowed)...), " ")
}

// guardUntagged replaces port security on a trunk, where tagged frames have addresses that Berth
// does not know.
func (p *projection) guardUntagged(port *port, sw ref) {
	own := append([]netip.Prefix{hostPrefix(netip.IPv4Unspecified()), hostPrefix(netip.IPv6Unspecified()), linkLocal}, port.allowed...)
	for _, a := range port.addresses {
		own = append(own, hostPrefix(a))
	}
	from := and(egress.ofPort(port.GetGrant().GetPort()), "!vlan.present")
	p.acl(sw, egress, priorityDefault, drop, from, "(ip || arp)").Options = afterLoadBalancing
	p.acl(sw, egress, priorityAllow, "allow", from, anyIn("src", own)).Options = afterLoadBalancing
	p.acl(sw, egress, priorityAllow, "allow", from, "arp.spa == {"+strings.Join(texts(ipv4.prefixes(own)), ", ")+"}").Options = afterLoadBalancing
}

func (p *projection) qos(port *port, sw ref) {
	name := port.GetGrant().GetPort()
	for d, mbit := range map[direction]uint32{ingress: port.attach.GetIngressMbit(), egress: port.attach.GetEgressMbit()} {
		if kbit := int(mbit) * 1000; kbit > 0 {
			// The burst is 100 ms of traffic, and at least one offloaded segment of 64 KiB.
			p.add(d.name, &qos{Direction: d.pipeline, Priority: qosPriority, Match: d.ofPort(name), Bandwidth: map[string]int{"rate": kbit, "burst": max(kbit/10, 600)}}, sw)
		}
	}
	if port.attach != nil && port.attach.Dscp != nil {
		p.add("dscp", &qos{Direction: egress.pipeline, Priority: qosPriority, Match: and(egress.ofPort(name), "ip"), Action: map[string]int{"dscp": int(port.attach.GetDscp())}}, sw)
	}
}
