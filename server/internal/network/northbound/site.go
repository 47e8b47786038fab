package northbound

import (
	"bytes"
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A vpn or nat64 resource has an appliance: a network namespace on one node, with a link to the
// resource's router. The status describes the appliance to the node's agent, which reports back in
// Node.sites.

var siteDaemons = map[string]distro.Component{networkkind.BGP.Name: distro.GoBGP, networkkind.VPN.Name: distro.StrongSwan, networkkind.NAT64.Name: distro.Tayga}

// site is a vpn or nat64 resource on a router.
type site struct {
	owner
	resource *berthv1.Resource
	router   *router
	// prefixes are routed to the appliance.
	prefixes []netip.Prefix
}

// addSite connects a resource to its router, unless the router already has a use for its prefixes.
func (s *space) addSite(res *berthv1.Resource, routerName string) {
	o, r, prefixes := ownerOf(res), s.routers[routerName], networkkind.SitePrefixes(res)
	if r == nil {
		s.problem(o, "router %q does not exist", routerName)
		return
	}
	taken := append(r.inside(), r.sitePrefixes()...)
	if r.gateway != nil {
		taken = append(taken, prefixesOf(r.gateway.subnets)...)
	}
	if p, ok := overlap(prefixes, taken); ok {
		s.problem(o, "%s overlaps addresses that router %q already reaches; change one of them", p, routerName)
		return
	}
	s.sites[o] = &site{owner: o, resource: res, router: r, prefixes: prefixes}
	r.sites = append(r.sites, s.sites[o])
}

func (r *router) sitePrefixes() (all []netip.Prefix) {
	for _, s := range r.sites {
		all = append(all, s.prefixes...)
	}
	return all
}

// siteState returns the properties of a node that the choice of an appliance's node depends on.
func siteState(node *berthv1.Node) string {
	var kinds []string
	for _, kind := range []string{kindBGP, kindVPN, kindNAT64, kindNetwork} {
		if runs(node, kind) {
			kinds = append(kinds, kind)
		}
	}
	if kinds == nil {
		return ""
	}
	return fmt.Sprint(kinds, node.GetName(), node.GetStatus(), node.GetDrain() != nil, lowOnDisk(node))
}

// lowOnDisk reports whether a node may be unable to create an appliance. A running one needs no space.
func lowOnDisk(node *berthv1.Node) bool { return node.Condition(berthv1.ConditionDiskPressure) != nil }

func runs(node *berthv1.Node, kind string) bool {
	return node.GetAttributes()[tenantnet.AttrSite+kind] == "true"
}

// latest returns a resource as the view has it. The copy in its space can be older than the nodes in the view, and
// may not name its appliance's node yet.
func (w *world) latest(o owner) *berthv1.Resource {
	return w.view.Resource(&berthv1.ResourceRef{Kind: o.kind, Namespace: o.namespace, Name: o.name})
}

// bestHost returns the node of the owner's appliance, or nil. A move interrupts traffic, so the current
// node stays unless another is in a better state.
func (p *projection) bestHost(current string, physical ...string) *berthv1.Node {
	const usable, draining, unreachable, broken = 0, 1, 2, 3
	tier := func(node *berthv1.Node) int {
		switch {
		case !runs(node, p.owner.kind) || !working(node, physical...):
			return broken
		case silent(node), node.GetId() != current && node.GetStatus() != berthv1.Node_ready:
			return unreachable
		case node.GetDrain() != nil, node.GetId() != current && lowOnDisk(node):
			return draining
		}
		return usable
	}
	best := p.view.Node(current)
	bestTier, bestHash := tier(best), []byte{}
	if bestTier != usable {
		for node := range p.view.Nodes("") {
			if t := tier(node); t <= bestTier && t != broken {
				if hash := p.hash(p.owner.String(), node.GetId()); t < bestTier || bytes.Compare(hash[:], bestHash) < 0 {
					best, bestTier, bestHash = node, t, hash[:]
				}
			}
		}
	}
	if bestTier == broken {
		return nil
	}
	return best
}

// host is like bestHost, but if no node is usable, it makes the owner unready and returns the current one.
func (p *projection) host(current string, physical ...string) *berthv1.Node {
	if best := p.bestHost(current, physical...); best != nil {
		return best
	}
	for node := range p.view.Nodes("") {
		if runs(node, p.owner.kind) && working(node) { // it lacks only the link
			p.notReady("no node that can run the %s has a working link to physical network %s; check the agents' configuration and links",
				p.owner.kind, strings.Join(physical, " and "))
			return p.view.Node(current)
		}
	}
	need := "runs OVN"
	if len(physical) > 0 {
		need = "has a working link to physical network " + physical[0]
	}
	p.notReady("no node that %s can run the %s; on one, %s", need, p.owner.kind, distro.RemoteRemedy(siteDaemons[p.owner.kind]))
	return p.view.Node(current)
}

// reportOf returns a node's report on a resource, or nil. It may describe an earlier spec.
func reportOf(node *berthv1.Node, r *berthv1.Resource) *berthv1.SiteReport {
	report, _ := first(node.GetSites(), func(report *berthv1.SiteReport) bool { return report.GetResource() == r.GetCreateRevision() })
	return report
}

// checkReport returns a node's report on the current spec, or nil. Without one, or if it has a problem,
// the owner is not ready.
func (p *projection) checkReport(node *berthv1.Node, r *berthv1.Resource) *berthv1.SiteReport {
	switch report := reportOf(node, r); {
	case silent(node):
		p.notReady("node %s is not responding", node.GetName())
	case report.GetGeneration() != r.GetGeneration():
		p.notReady("starting on node %s", node.GetName())
	default:
		if report.GetProblem() != "" && p.owner.kind == kindBGP {
			p.notReady("gateway %s: %s", node.GetName(), report.GetProblem())
		} else if report.GetProblem() != "" {
			p.notReady("%s", report.GetProblem())
		}
		return report
	}
	return nil
}

// applianceName returns the prefix of the names of the owner's switch and ports.
func (p *projection) applianceName() string {
	return "berth-" + p.owner.kind + "." + p.owner.namespace + "." + p.owner.name
}

// appliancePort adds a port that only a node can bind, and adds it to the node's appliance.
func (p *projection) appliancePort(a *berthv1.Appliance, name string, sw ref, mtu uint32, addresses ...netip.Prefix) *switchPort {
	mac := p.mac(name).String()
	m := &switchPort{Name: name, Addresses: []string{mac}, Options: map[string]string{"requested-chassis": tenantnet.Chassis(p.view.Node(a.GetNodeId()))}}
	for _, address := range addresses {
		m.Addresses[0] += " " + address.Addr().String()
	}
	p.add(name, m, sw)
	a.Ports = append(a.Ports, &berthv1.AppliancePort{Name: name, Mac: mac, Addresses: texts(addresses), Mtu: mtu})
	return m
}

// linkEnds returns the addresses of a router and an appliance on their link.
func linkEnds(f family) (router, appliance netip.Prefix) {
	link := tenantnet.ApplianceLink4
	if f == ipv6 {
		link = tenantnet.ApplianceLink6
	}
	return netip.PrefixFrom(link.Addr().Next(), link.Bits()), netip.PrefixFrom(link.Addr().Next().Next(), link.Bits())
}

// linkSite routes a site's prefixes to a link, even while the site has no appliance, so that packets for
// them never take the default route. It returns the link's switch and the name of the router's port.
func (p *projection) linkSite(s *site) (sw ref, port string) {
	sw, lr := p.addSwitch(p.applianceName(), nil), p.ref(s.router.owner, tableRouter, "")
	m := &routerPort{Name: p.applianceName() + ".gw." + s.router.name} // see routerPortName
	m.MAC = p.mac(p.applianceName() + ".gw").String()
	for _, f := range families {
		router, appliance := linkEnds(f)
		m.Networks = append(m.Networks, router.String())
		for _, to := range f.prefixes(s.prefixes) {
			p.add(to.String(), &staticRoute{Prefix: to.String(), Nexthop: appliance.Addr().String(), OutputPort: &m.Name}, lr)
		}
	}
	if mtu := tenantnet.MTU(nil, p.ovn); slices.ContainsFunc(s.router.networks, func(n *network) bool { return tenantnet.MTU(n.spec, p.ovn) > mtu }) {
		m.Options = map[string]string{"gateway_mtu": strconv.Itoa(int(mtu))}
	}
	p.add(m.Name, m, lr)
	p.addRouterLink(m.Name+".link", m.Name, sw)
	if r := s.router; len(p.active(cmp.Or(p.space(r.namespace).claims[r.owner], &claim{}))) > 0 { // security groups trust these sources
		p.acl(p.ref(ownerOf(r.gateway.resource), tableSwitch, ""), ingress, priorityGuard, drop, ingress.ofPort(r.uplinkName()), anyIn("src", s.prefixes))
	}
	return sw, m.Name
}

// linkAppliance returns an appliance on a node that reaches some prefixes through a link's switch.
func (p *projection) linkAppliance(node *berthv1.Node, sw ref, behindRouter []netip.Prefix) *berthv1.Appliance {
	a := &berthv1.Appliance{NodeId: node.GetId()}
	var own []netip.Prefix
	for _, f := range families {
		router, appliance := linkEnds(f)
		own = append(own, appliance)
		for _, to := range f.prefixes(behindRouter) {
			a.Routes = append(a.Routes, &berthv1.SiteRoute{To: to.String(), Via: router.Addr().String()})
		}
	}
	p.appliancePort(a, p.applianceName()+".inside", sw, tenantnet.MTU(nil, p.ovn), own...)
	p.trustErrors(sw, egress, p.applianceName()+".inside", nil)
	p.nodes = append(p.nodes, node.GetId())
	return a
}

// limitRoutes gives an appliance's routes the MTUs of the networks that are narrower than its link. The router's own
// ICMP errors come from a link-local address, which neither a tunnel nor a translator passes.
func (p *projection) limitRoutes(s *site, a *berthv1.Appliance) {
	for _, n := range s.router.networks {
		mtu := tenantnet.MTU(n.spec, p.ovn)
		for _, subnet := range n.subnets {
			if mtu < tenantnet.MTU(nil, p.ovn) && s.reaches(subnet.Gateway) {
				router, _ := linkEnds(familyOf(subnet.Gateway))
				route := &berthv1.SiteRoute{To: subnet.Prefix.String(), Via: router.Addr().String(), Mtu: mtu}
				a.Routes = append(slices.DeleteFunc(a.Routes, func(r *berthv1.SiteRoute) bool { return r.GetTo() == route.GetTo() }), route)
			}
		}
	}
}

// reaches reports whether a site may send to an address on a network of its router.
func (s *site) reaches(a netip.Addr) bool {
	return s.kind != kindVPN || contains(prefixesOf(s.tunnelled()), a)
}
