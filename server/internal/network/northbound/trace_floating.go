package northbound

import (
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/networkkind"
)

// floatingAt returns the floating IP with an address, or nil. On a router's address, the port selects it.
func (t *tracer) floatingAt(s *space, a netip.Addr) (found *floatingIP) {
	for _, f := range s.floating {
		if slices.Contains(t.active(s.claims[f.owner]), a) && (found == nil || slices.ContainsFunc(networkkind.ForwardedPorts(f.spec), t.ports.Overlaps)) {
			found = f
		}
	}
	return found
}

// toFloating follows a packet from the external network, or from the router that sent it there.
func (t *tracer) toFloating(f *floatingIP, from *router) bool {
	r := t.bind(t.space(f.namespace), f).router
	if block, _ := subnetOf(t.space(f.namespace).claims[f.owner].external.subnets, t.dst); block.Via.IsValid() && r != from {
		t.step(owner{kind: kindExternal, name: f.spec.GetExternalNetwork()}, block.Via, true, "next hop of the routed block %s", block.Prefix)
	}
	if t.answersPing(r) {
		return t.crossGateway(r, "the router answers pings to %s itself", t.dst)
	}
	if !t.translate(f) {
		return false
	}
	switch {
	case r == from && r.networkAt(t.src) != nil && r.networkAt(t.src) == r.networkAt(t.dst):
		return t.step(r.owner, netip.Addr{}, false, "without SNAT, the reply bypasses the router; connect to %s", t.dst)
	case r == from:
	case contains(t.private(r), t.src):
		return t.step(r.owner, netip.Addr{}, false, "the private address %s cannot be a source on the external network", t.src)
	case !t.crossGateway(r, "received from external network %q", r.gateway.name()):
		return false
	}
	return t.route(r)
}

// translate replaces the destination with the target of a floating IP.
func (t *tracer) translate(f *floatingIP) bool {
	s, public := t.space(f.namespace), t.dst
	b := t.bind(s, f)
	fw, forwarded := first(b.forwards, func(fw forward) bool { return fw.ports.Overlaps(t.ports) })
	if _, ok := t.publicAddress(s, f); !ok {
		return t.step(f.owner, public, false, "it has no running target behind a router with an external address")
	} else if forwarded && len(fw.to) > 0 {
		port, to := t.ports.First, fw.backends(t.ports.First)[0]
		t.dst, t.ports.First, t.ports.Last = to.Addr(), to.Port(), to.Port()
		return t.step(f.owner, public, true, "port %d forwarded to %s", port, to)
	} else if !b.target.IsValid() {
		return t.step(f.owner, public, false, "it forwards %s to no running target", t.ports)
	}
	t.dst = b.target
	return t.step(f.owner, public, true, "translated to %s", t.dst)
}

// answersPing reports whether the packet is a ping to an address on the uplink of a router, which may be nil.
func (t *tracer) answersPing(r *router) bool {
	return r != nil && t.ports.Protocol == "icmp" && slices.ContainsFunc(t.uplinkAddresses(r), func(p netip.Prefix) bool { return p.Addr() == t.dst })
}
