package northbound

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// tracer follows a packet. Its methods report whether the packet arrives.
type tracer struct {
	*world
	namespace string
	src, dst  netip.Addr
	ports     tenantnet.Ports
	steps     []*berthv1.TraceStep
}

func (t *tracer) step(o owner, a netip.Addr, passed bool, format string, args ...any) bool {
	step := &berthv1.TraceStep{At: o.kind + "/" + o.name, Dropped: !passed, Reason: fmt.Sprintf(format, args...)}
	if a.IsValid() {
		step.Address = a.String()
	}
	t.steps = append(t.steps, step)
	return passed
}

func (t *tracer) portStep(n *network, p *port, d direction, a netip.Addr) bool {
	allowed, reason := t.filter(n, p, d)
	t.steps = append(t.steps, &berthv1.TraceStep{
		At: instanceOf(p.NetworkPort), Address: a.String(), NodeName: t.view.Node(p.BoundNodes()[0]).GetName(), Dropped: !allowed, Reason: reason,
	})
	return allowed
}

// enter follows the packet into a namespace. Of another tenant's steps, it keeps only the result.
func (t *tracer) enter(namespace string, follow func() bool) bool {
	own, dst := len(t.steps), t.dst
	arrived := follow()
	if namespace != t.namespace {
		step := &berthv1.TraceStep{At: "another namespace", Address: dst.String(), Dropped: !arrived, Reason: "accepted"}
		if !arrived {
			step.Reason = "the destination does not accept " + t.ports.String() + " from this source"
		}
		t.steps = append(t.steps[:own], step)
	}
	return arrived
}

func (t *tracer) run(from, to endpoint) bool {
	n := from.network
	if n == nil {
		return t.fromOutside(to)
	}
	if from.port == nil && n.spec.GetPhysical() == nil {
		return t.step(n.owner, t.src, false, "no running instance has the source address")
	}
	v := t.virtualAt(n, t.dst)
	translate := func() bool { return (v == nil || t.balance(v)) && t.translateOwn(n) }
	if n.egressStage() != nil && !translate() {
		return false
	}
	if from.port != nil && !t.portStep(n, from.port, egress, t.src) {
		return false
	}
	if to.network != nil && !slices.Contains(t.reachable(n), to.network) {
		return t.step(n.owner, netip.Addr{}, false, "no router or peering connects it to network %q", to.network.name)
	}
	if n.egressStage() == nil && !translate() {
		return false
	}
	if v != nil && t.dst == t.src {
		return t.step(v.owner, t.dst, true, "sent back to the source, which is the only ready instance")
	}
	if contains(prefixesOf(n.subnets), t.dst) {
		return t.deliver(n, t.dst)
	}
	if s, _ := subnetOf(n.subnets, t.src); n.existingRouter(s) {
		t.step(n.owner, s.Router, true, "sent to the existing router, whose rules are unknown")
		return to.network == nil || t.deliver(to.network, t.dst)
	}
	if n.router == nil {
		return t.step(n.owner, netip.Addr{}, false, "the network has no router")
	}
	return t.route(n.router)
}

// translateOwn applies the forwards of a floating IP on the network's own router.
func (t *tracer) translateOwn(n *network) bool {
	s := t.space(n.namespace)
	f := t.floatingAt(s, t.dst)
	return f == nil || t.bind(s, f).router != n.router || f.spec.GetTarget() != "" || t.answersPing(n.router) || t.translate(f)
}

func (t *tracer) fromOutside(to endpoint) bool {
	s := t.space(t.namespace)
	if f := t.floatingAt(s, t.dst); f != nil {
		return t.toFloating(f, nil)
	}
	for _, n := range sortedValues(s.networks) {
		subnet, ok := subnetOf(n.subnets, t.dst)
		if !ok || cmp.Or(to.network, n) != n {
			continue
		}
		if n.existingRouter(subnet) {
			return t.deliver(n, t.dst)
		}
		if n.router == nil {
			continue
		}
		if slices.ContainsFunc(t.activePeers(n.router), func(peer *router) bool { return contains(peer.prefixes(), t.src) }) {
			return t.step(n.router.owner, netip.Addr{}, true, "accepted from a peer") && t.route(n.router)
		}
		for _, site := range n.router.sites {
			if contains(site.prefixes, t.src) {
				return t.crossSite(site, t.dst) && t.routeFromSite(site)
			}
		}
		if n.router.gateway != nil && !n.router.snat() {
			return t.crossGateway(n.router, "routed without NAT") && t.route(n.router)
		}
	}
	t.steps = append(t.steps, &berthv1.TraceStep{
		At: "outside", Address: t.src.String(), Dropped: true, Reason: fmt.Sprintf("%s is not a floating IP of this namespace", t.dst),
	})
	return false
}

// deliver passes the packet to the holder of an address on a network.
func (t *tracer) deliver(n *network, a netip.Addr) bool {
	ports := t.portsAt(n, a)
	switch {
	case len(ports) > 0 && a != t.dst && ports[0].machine:
		return t.step(n.owner, a, true, "sent to the next hop %s, a machine", instanceOf(ports[0].NetworkPort))
	case len(ports) > 0 && a != t.dst && !contains(ports[0].allowed, t.dst):
		return t.step(n.owner, a, false, "the next hop %s lacks %s in its allowed_addresses", instanceOf(ports[0].NetworkPort), t.dst)
	case len(ports) > 0:
		return t.portStep(n, ports[0], ingress, a)
	case t.view.VirtualIPAt(n.namespace, n.name, a) != nil:
		return t.step(n.owner, a, false, "a virtual IP is reachable only from the networks and sites of its namespace")
	case n.isDNS(a):
		return t.step(n.owner, a, true, "sent to the network's DNS server")
	case n.isGateway(a) && n.router != nil:
		return t.step(n.router.owner, a, t.ports.Protocol == "icmp", "a router answers only ICMP")
	case n.spec.GetPhysical() != nil:
		return t.step(n.owner, a, true, "sent to the physical network")
	}
	return t.step(n.owner, a, false, "no running instance has this address")
}

// route follows the longest matching prefix. On a tie, a subnet precedes a static route, and that a
// peer's subnet.
func (t *tracer) route(r *router) bool {
	var follow func() bool
	bits := -1
	consider := func(p netip.Prefix, f func() bool) {
		if p.Contains(t.dst) && p.Bits() > bits {
			follow, bits = f, p.Bits()
		}
	}
	var none netip.Addr
	for _, n := range r.networks {
		for _, s := range n.subnets {
			consider(s.Prefix, func() bool {
				return t.step(r.owner, none, true, "route %s to network %q", s.Prefix, n.name) && t.deliver(n, t.dst)
			})
		}
	}
	for _, route := range r.routes {
		consider(route.to, func() bool {
			return t.step(r.owner, none, true, "static route %s via %s", route.to, route.via) && t.deliver(route.network, route.via)
		})
	}
	for _, s := range r.sites {
		for _, p := range s.prefixes {
			consider(p, func() bool {
				return t.step(r.owner, none, true, "route %s to %s %q", p, s.kind, s.name) && t.crossSite(s, t.src)
			})
		}
	}
	for _, peer := range t.activePeers(r) {
		for _, p := range peer.prefixes() {
			consider(p, func() bool {
				t.step(r.owner, none, true, "route %s to peer %s", p, r.listing(peer))
				return t.enter(peer.namespace, func() bool { return t.route(peer) })
			})
		}
	}
	if own, ok := first(t.active(cmp.Or(t.space(r.namespace).claims[r.owner], &claim{})), familyOf(t.dst).has); ok {
		s, _ := subnetOf(r.gateway.subnets, own)
		consider(s.Interface(own), func() bool { return t.toOutside(r, own) })
		consider(familyOf(own).all(), func() bool { return t.toOutside(r, own) })
	}
	if follow == nil {
		return t.step(r.owner, none, false, "no route to %s: no gateway, peer or static route leads there", t.dst)
	}
	return follow()
}

// crossSite adds the step through a VPN or a NAT64 gateway. local is the address on the router's side.
func (t *tracer) crossSite(s *site, local netip.Addr) bool {
	var none netip.Addr
	switch dst, embedded := s.router.embedded(t.dst); {
	case embedded && s.router.networkAt(dst) != nil:
		return t.crossTranslator(s, dst)
	case s.kind == kindNAT64:
		return t.step(s.owner, none, true, "translated; the connection in the other address family is not traced")
	case !contains(prefixesOf(s.tunnelled()), local):
		return t.step(s.owner, none, false, "%s is not on a network of the tunnel", local)
	case detailsOf(s.resource, &berthv1.VPNStatus{}).GetTunnel() != "up":
		return t.step(s.owner, none, false, "the tunnel is down")
	}
	return t.step(s.owner, none, true, "carried by the tunnel; the remote site's rules are unknown")
}

// crossGateway adds the step on a router's preferred gateway.
func (t *tracer) crossGateway(r *router, format string, args ...any) bool {
	physical := r.gateway.spec.GetPhysical().GetName()
	nodes := t.gatewaysOf(r, r.physicalNetworks()...)
	node, ok := first(nodes, func(n *berthv1.Node) bool { return !silent(n) && working(n, physical) })
	if !ok && (len(nodes) == 0 || !working(nodes[0], physical)) {
		return t.step(r.owner, netip.Addr{}, false, "no node has a working link to external network %q", r.gateway.name())
	}
	t.step(r.owner, cmp.Or(t.active(t.space(r.namespace).claims[r.owner])...), true, format, args...)
	t.steps[len(t.steps)-1].NodeName = cmp.Or(node, nodes[0]).GetName()
	return true
}

func (t *tracer) toOutside(r *router, own netip.Addr) bool {
	s, how := t.space(r.namespace), "without NAT"
	if f := t.outboundIP(r, t.src); f != nil {
		t.src, _ = t.publicAddress(s, f)
		how = fmt.Sprintf("from %s (floating IP %q)", t.src, f.name)
	} else if r.snat() {
		t.src, how = own, fmt.Sprintf("from %s (SNAT)", own)
	}
	if block, ok := subnetOf(r.gateway.subnets, t.src); ok && r.gateway.severalBlocks() {
		how += " in block " + block.Prefix.String()
	}
	if !t.crossGateway(r, "sent to external network %q %s", r.gateway.name(), how) {
		return false
	}
	if !contains(prefixesOf(r.gateway.subnets), t.dst) {
		return true
	}
	for res := range t.view.Resources(kindFloating, "") {
		if detailsOf(res, &berthv1.FloatingIPStatus{}).GetAddress() == t.dst.String() {
			if f := t.floatingAt(t.space(res.GetNamespace()), t.dst); f != nil {
				return t.enter(f.namespace, func() bool { return t.toFloating(f, r) })
			}
		}
	}
	return true
}
