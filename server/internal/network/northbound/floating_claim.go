package northbound

import (
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// addFloating adds a floating IP, and completes its claim.
func (s *space) addFloating(w *world, r *berthv1.Resource) {
	f := &floatingIP{owner: ownerOf(r), spec: networkkind.FloatingIP.Spec(r)}
	s.openListeners(r, networkkind.ForwardedPorts(f.spec)...)
	c := s.claims[f.owner]
	c.external, c.fixed = s.usableExternal(w, f.owner, f.spec.GetExternalNetwork()), parseAddresses(f.spec.GetAddress())
	switch {
	case len(c.fixed) > 0:
		c.families = []family{familyOf(c.fixed[0])}
	case f.spec.GetIpv6():
		c.families = []family{ipv6}
	case f.spec.GetUseRouterAddress():
		c.families = []family{ipv4}
	case c.external != nil:
		c.families = []family{c.external.defaultFamily()}
	}
	if f.spec.GetUseRouterAddress() && c.external != nil {
		if c.lender = s.lenderOf(f, c.external); c.lender == nil {
			c.external = nil
		}
	}
	s.floating = append(s.floating, f)
}

// lenderOf returns the claim of the router whose address a floating IP can use, or nil.
func (s *space) lenderOf(f *floatingIP, e *external) *claim {
	n := s.networks[f.spec.GetNetwork()]
	if n == nil || n.router == nil || n.router.gateway != e {
		s.problem(f.owner, "network %q has no router whose gateway is %q; set the gateway of the network or its router", f.spec.GetNetwork(), e.name())
		return nil
	}
	lender := s.claims[n.router.owner]
	for _, older := range s.floating {
		if ports, ok := networkkind.SharedPorts(f.spec, older.spec); ok && s.claims[older.owner].lender == lender {
			s.problem(f.owner, "floating IP %q already forwards a port of %s on the router's address; choose another port", older.name, ports)
			return nil
		}
	}
	return lender
}
