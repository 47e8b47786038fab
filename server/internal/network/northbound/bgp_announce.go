package northbound

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// announcements returns the routes to the addresses that work. routed are the routes that a speaker needs
// for the tenant subnets among them.
func (w *world) announcements(e *external, spec *berthv1.BGP) (announced, routed []*berthv1.SiteRoute) {
	var prefixes []netip.Prefix
	for _, s := range sortedValues(w.spaces) {
		usable := map[*router]bool{}
		for _, r := range s.uplinked(e) {
			own, gateways := w.active(s.claims[r.owner]), w.gatewaysOf(r, r.physicalNetworks()...)
			if usable[r] = len(gateways) > 0 && working(gateways[0], r.physicalNetworks()...); !usable[r] {
				continue
			}
			for _, a := range own {
				prefixes = append(prefixes, hostPrefix(a))
				for _, subnet := range familyOf(a).prefixes(delegated(r, spec)) {
					if _, taken := overlap([]netip.Prefix{subnet}, prefixes); !taken { // by an older router of the namespace
						prefixes, routed = append(prefixes, subnet), append(routed, &berthv1.SiteRoute{To: subnet.String(), Via: a.String()})
					}
				}
			}
		}
		for _, f := range s.floating {
			if a, ok := w.publicAddress(s, f); ok && usable[w.bind(s, f).router] && w.serving(s, f) {
				prefixes = append(prefixes, hostPrefix(a))
			}
		}
		for o, site := range s.sites {
			if o.kind == kindVPN && s.claims[o].external == e && detailsOf(site.resource, &berthv1.VPNStatus{}).GetAppliance() != nil {
				for _, a := range w.active(s.claims[o]) {
					prefixes = append(prefixes, hostPrefix(a))
				}
			}
		}
	}
	slices.SortFunc(prefixes, netip.Prefix.Compare)
	for _, p := range slices.Compact(prefixes) { // floating IPs may use a router's address
		announced = append(announced, &berthv1.SiteRoute{To: p.String()})
	}
	return append(announced, w.poolAnnouncements(spec.GetAddressPools())...), routed
}

// uplinked returns the routers whose gateway is an external network, oldest first.
func (s *space) uplinked(e *external) (routers []*router) {
	all := sortedValues(s.routers)
	for _, n := range sortedValues(s.networks) {
		if n.router != nil && n.router.owner == n.owner {
			all = append(all, n.router)
		}
	}
	routers = slices.DeleteFunc(all, func(r *router) bool { return r.gateway != e })
	slices.SortStableFunc(routers, func(a, b *router) int {
		return cmp.Compare(a.resource.GetCreateRevision(), b.resource.GetCreateRevision())
	})
	return routers
}

// delegated returns the subnets of a router that may be announced. A tenant can change its subnets, so
// the operator's permission names both the namespace and the addresses.
func delegated(r *router, spec *berthv1.BGP) (subnets []netip.Prefix) {
	if r.snat() {
		return nil
	}
	var allowed []netip.Prefix
	for _, s := range spec.GetSubnets() {
		if within, err := tenantnet.ParsePrefix(s.GetWithin()); err == nil && s.GetNamespace() == r.namespace {
			allowed = append(allowed, within)
		}
	}
	return slices.DeleteFunc(r.prefixes(), func(p netip.Prefix) bool { return !covers(allowed, p) })
}

// serving reports whether a floating IP leads to an allocation, or to a ready instance of a service.
func (w *world) serving(s *space, f *floatingIP) bool {
	b := w.bind(s, f)
	held := func(a netip.Addr) bool {
		n := b.router.networkAt(a)
		if n == nil {
			return false
		}
		if port := w.view.PortAt(s.name, n.name, a); port != nil {
			return len(port.GetHolders()) > 0
		}
		return n.spec.GetPhysical() != nil || len(w.portsAt(n, a)) > 0
	}
	return b.target.IsValid() && held(b.target) || slices.ContainsFunc(b.forwards, func(fw forward) bool {
		// Without the route, a draining instance would lose its connections.
		return len(fw.draining) > 0 || slices.ContainsFunc(fw.to, func(to netip.AddrPort) bool { return held(to.Addr()) })
	})
}

// poolAnnouncements returns the routes to the load balancers of some address pools that have a ready replica.
func (w *world) poolAnnouncements(pools []string) (routes []*berthv1.SiteRoute) {
	if len(pools) == 0 {
		return nil
	}
	for r := range w.view.Resources(traffickind.LoadBalancer.Name, "") {
		status := traffickind.LoadBalancerStatus(r)
		held := status.GetAnnounced()
		if status.GetReadyReplicas() == 0 || !slices.Contains(pools, held.GetPool()) {
			continue
		}
		node := w.view.Node(held.GetNodeId())
		for _, a := range parseAddresses(traffickind.AnnouncedAddresses(held)...) {
			if node.GetAnnouncements()[a.String()] != "" { // the node reports why it cannot hold the address
				continue
			}
			if via, ok := first(parseAddresses(append([]string{node.GetAddress()}, node.GetHostAddresses()...)...), familyOf(a).has); ok {
				routes = append(routes, &berthv1.SiteRoute{To: hostPrefix(a).String(), Via: via.String()})
			}
		}
	}
	return routes
}
