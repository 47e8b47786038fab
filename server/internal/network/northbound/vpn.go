package northbound

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (s *space) addVPN(w *world, r *berthv1.Resource) {
	spec, c := networkkind.VPN.Spec(r), s.claims[ownerOf(r)]
	remote, _ := tenantnet.ParseAddress(spec.GetRemoteAddress())
	c.external, c.families = s.usableExternal(w, c.owner, spec.GetExternalNetwork()), []family{familyOf(remote)}
	c.fixed = parseAddresses(spec.GetAddress())
	s.addSite(r, spec.GetRouter())
}

// tunnelled returns the subnets of the router that use a tunnel: those of the chosen networks that have
// the family of a remote subnet.
func (s *site) tunnelled() (subnets []tenantnet.Subnet) {
	chosen := networkkind.VPN.Spec(s.resource).GetNetworks()
	for _, n := range s.router.networks {
		for _, subnet := range n.subnets {
			if (len(chosen) == 0 || slices.Contains(chosen, n.name)) && len(familyOf(subnet.Gateway).prefixes(s.prefixes)) > 0 {
				subnets = append(subnets, subnet)
			}
		}
	}
	return subnets
}

func (p *projection) vpn(space *space) {
	c, s := space.claims[p.owner], space.sites[p.owner]
	if c == nil {
		return
	}
	assigned, active := p.addresses(c)
	status := &berthv1.VPNStatus{Tunnel: "down", Address: cmp.Or(texts(assigned)...)}
	if p.details = status; s == nil {
		return
	}
	sw, port := p.linkSite(s)
	spec, subnets := networkkind.VPN.Spec(s.resource), s.tunnelled()
	status.LocalSubnets = texts(prefixesOf(subnets))
	p.guardTunnel(s, port, prefixesOf(subnets))
	for _, name := range spec.GetNetworks() {
		if n := space.networks[name]; n == nil || n.router != s.router {
			p.notReady("network %q is not on router %q", name, s.router.name)
		}
	}
	if len(subnets) == 0 {
		p.notReady("router %q has no subnet of the same address family as a remote subnet", s.router.name)
	}
	if len(active) == 0 || len(subnets) == 0 {
		return
	}
	node := p.host(detailsOf(p.latest(s.owner), &berthv1.VPNStatus{}).GetAppliance().GetNodeId(), c.external.spec.GetPhysical().GetName())
	if node == nil {
		return
	}
	a := p.linkAppliance(node, sw, prefixesOf(subnets))
	for _, subnet := range subnets { // strongSwan's userspace ESP needs an own address in each local subnet
		a.Loopback = append(a.Loopback, subnet.Gateway.String())
	}
	p.limitRoutes(s, a)
	status.DnsServers = s.addResolvers(a)
	p.tunnelEnd(a, c.external, active[0], parseAddresses(spec.GetRemoteAddress()))
	report := p.checkReport(node, s.resource)
	status.Node, status.Appliance, status.Ike, status.Esp, status.Datapath = node.GetName(), a, report.GetIke(), report.GetEsp(), report.GetDatapath()
	if report.GetUp() {
		status.Tunnel = "up"
	}
}

// addResolvers makes a tunnel's appliance answer at the DNS addresses of its networks, and returns the current ones.
func (s *site) addResolvers(a *berthv1.Appliance) (servers []string) {
	for _, n := range s.router.networks {
		served := slices.DeleteFunc(n.served(), func(subnet tenantnet.Subnet) bool { return !s.reaches(subnet.DNS) })
		for _, subnet := range n.subnets {
			if s.reaches(subnet.DNS) {
				servers = append(servers, subnet.DNS.String())
			}
		}
		if len(served) > 0 {
			a.Resolvers = append(a.Resolvers, tenantnet.Resolver(n.name, served))
		}
	}
	return servers
}

// guardTunnel lets a remote site send only from its own subnets, and only to the local ones.
func (p *projection) guardTunnel(s *site, port string, local []netip.Prefix) {
	lr, from := p.ref(s.router.owner, tableRouter, ""), egress.ofPort(port)
	p.add("", &routerPolicy{Priority: priorityDefault, Match: from, Action: drop}, lr)
	for _, f := range families {
		if dst := f.prefixes(local); len(dst) > 0 {
			_, appliance := linkEnds(f) // the source of ICMP errors
			src := append(f.prefixes(s.prefixes), hostPrefix(appliance.Addr()))
			p.add(string(f), &routerPolicy{Priority: priorityAllow, Match: and(from, f.in("src", texts(src)), f.in("dst", texts(dst))), Action: "allow"}, lr)
		}
	}
}

// tunnelEnd connects an appliance to an external network. Port security passes only the appliance's own
// address, so no packet of the tunnel enters or leaves unencrypted, whatever the state of the daemon.
func (p *projection) tunnelEnd(a *berthv1.Appliance, e *external, own netip.Addr, remotes []netip.Addr) {
	subnet, _ := subnetOf(e.subnets, own)
	m := p.appliancePort(a, p.applianceName()+".ext."+e.name(), p.ref(ownerOf(e.resource), tableSwitch, ""), externalMTU, subnet.Interface(own))
	m.PortSecurity = m.Addresses
	p.routeInbound(e, own, own)
	for _, remote := range remotes {
		if !subnet.Interface(own).Contains(remote) {
			via, bits := subnet.Router, -1
			for _, route := range p.learned(e) {
				if route.to.Contains(remote) && route.to.Bits() > bits {
					via, bits = route.via, route.to.Bits()
				}
			}
			if !subnet.Interface(own).Contains(via) {
				p.reachOnLink(a, hostPrefix(via))
			}
			a.Routes = append(a.Routes, &berthv1.SiteRoute{To: hostPrefix(remote).String(), Via: via.String()})
		}
	}
}
