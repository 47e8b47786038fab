package northbound

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// space is the topology of a namespace. It omits the resources that are being deleted, and the
// connections that would be ambiguous. Admission refuses those, but two writes can race.
type space struct {
	name     string
	networks map[string]*network
	routers  map[string]*router
	groups   map[string]*berthv1.SecurityGroup
	mirrors  map[string]*berthv1.TrafficMirror
	floating []*floatingIP // oldest first
	virtual  map[string]*virtualIP
	sites    map[owner]*site
	// listeners are the ports of each load balancer, by the name of its replicas' service.
	listeners map[string][]tenantnet.Ports

	// resources and claims include those that are being deleted.
	resources map[owner]*berthv1.Resource
	claims    map[owner]*claim
	problems  map[owner][]string
}

type network struct {
	owner
	revision uint64
	spec     *berthv1.TenantNetwork
	subnets  []tenantnet.Subnet
	router   *router      // nil only for a physical network
	virtual  []*virtualIP // oldest first
}

// router is a router resource, or the router of a network that no such resource lists.
type router struct {
	owner
	resource *berthv1.Resource
	spec     *berthv1.Router
	networks []*network
	routes   []route
	sites    []*site
	gateway  *external // nil if there is none, or it cannot be used
	// peered is the state of the peerings in the stored status.
	peered map[string]string
}

// route is a static route, or one that BGP has learned, which has no network.
type route struct {
	to      netip.Prefix
	via     netip.Addr
	network *network
}

func (w *world) space(name string) *space {
	if s := w.spaces[name]; s != nil {
		return s
	}
	s := &space{
		name: name, networks: map[string]*network{}, routers: map[string]*router{}, groups: map[string]*berthv1.SecurityGroup{},
		mirrors: map[string]*berthv1.TrafficMirror{}, resources: map[owner]*berthv1.Resource{}, claims: map[owner]*claim{}, problems: map[owner][]string{},
		virtual: map[string]*virtualIP{}, listeners: map[string][]tenantnet.Ports{}, sites: map[owner]*site{},
	}
	if name == "" { // from a mark that was edited by hand
		return s
	}
	for _, kind := range namespacedKinds {
		for _, r := range byAge(w.view.Resources(kind, name)) {
			s.resources[ownerOf(r)] = r
			if c := newClaim(r); c != nil {
				s.claims[c.owner], c.given = c, resource.HandedOver(w.view, r, c.stored)
			}
			if live(r) != nil {
				s.add(w, r)
			}
		}
	}
	for _, n := range s.networks {
		if n.router == nil && n.spec.GetPhysical() == nil { // it answers for the gateway address and advertises the IPv6 prefix
			s.addRouter(w, s.resources[n.owner], &berthv1.Router{Networks: []string{n.name}})
		}
	}
	if len(s.resources) > 0 {
		w.spaces[name] = s
	}
	return s
}

func (s *space) add(w *world, r *berthv1.Resource) {
	switch o := ownerOf(r); o.kind {
	case kindNetwork:
		spec := networkkind.Network.Spec(r)
		s.networks[o.name] = &network{owner: o, revision: r.GetSpecRevision(), spec: spec, subnets: networkkind.SubnetsOf(w.view, r)}
		if spec.GetGateway() != "" {
			s.addRouter(w, r, &berthv1.Router{Networks: []string{o.name}, Gateway: spec.GetGateway(), ExternalAddresses: spec.GetExternalAddresses()})
		}
	case kindRouter:
		s.routers[o.name] = s.addRouter(w, r, networkkind.Router.Spec(r))
		s.routers[o.name].peered = detailsOf(r, &berthv1.RouterStatus{}).GetPeers()
	case kindGroup:
		s.groups[o.name] = networkkind.SecurityGroup.Spec(r)
	case kindMirror:
		s.mirrors[o.name] = networkkind.TrafficMirror.Spec(r)
	case kindVirtual:
		s.addVirtual(r)
	case kindVPN:
		s.addVPN(w, r)
	case kindNAT64:
		s.addNAT64(r)
	case kindFloating:
		s.addFloating(w, r)
	}
}

func (s *space) problem(o owner, format string, args ...any) {
	s.problems[o] = append(s.problems[o], fmt.Sprintf(format, args...))
}

func (s *space) usableExternal(w *world, o owner, name string) *external {
	switch e := w.external(name); {
	case e == nil:
		s.problem(o, "external network %q does not exist", name)
	case len(e.spec.GetNamespaces()) > 0 && !slices.Contains(e.spec.GetNamespaces(), s.name):
		s.problem(o, "namespace %q may not use external network %q; ask an operator to add it", s.name, name)
	default:
		return e
	}
	return nil
}

func (s *space) addRouter(w *world, res *berthv1.Resource, spec *berthv1.Router) *router {
	r := &router{owner: ownerOf(res), resource: res, spec: spec}
	for _, name := range spec.GetNetworks() {
		s.connect(r, name)
	}
	for _, given := range spec.GetRoutes() {
		to, err := tenantnet.ParsePrefix(given.GetTo())
		via, _ := tenantnet.ParseAddress(given.GetVia())
		if n := r.networkAt(via); err != nil || n == nil || to.Addr().Is4() != via.Is4() {
			s.problem(r.owner, "the route to %s is unused: %s is not on a network of the router", given.GetTo(), given.GetVia())
		} else {
			r.routes = append(r.routes, route{to, via, n})
		}
	}
	if spec.GetGateway() == "" {
		return r
	}
	e := s.usableExternal(w, r.owner, spec.GetGateway())
	if e == nil {
		return r
	}
	if p, ok := overlap(r.prefixes(), prefixesOf(e.subnets)); ok {
		s.problem(r.owner, "subnet %s overlaps external network %q; choose another subnet", p, e.name())
		return r
	}
	c := s.claims[r.owner]
	r.gateway, c.external, c.families = e, e, []family{e.defaultFamily()}
	c.fixed = parseAddresses(spec.GetExternalAddresses()...)
	if c.families[0] == ipv4 && e.offers(ipv6) && (len(ipv6.prefixes(r.prefixes())) > 0 || slices.ContainsFunc(c.fixed, ipv6.has)) {
		c.families = append(c.families, ipv6)
	}
	return r
}

func (s *space) connect(r *router, name string) {
	n := s.networks[name]
	if n == nil {
		s.problem(r.owner, "network %q does not exist", name)
	} else if n.router != nil {
		s.problem(r.owner, "network %q already has a router", name)
	} else if p, ok := overlap(prefixesOf(n.subnets), r.prefixes()); ok {
		s.problem(r.owner, "subnet %s of network %q overlaps another network of the router", p, name)
	} else if taken, ok := first(n.subnets, func(s tenantnet.Subnet) bool { return n.existingRouter(s) && s.Router == s.Gateway }); ok {
		s.problem(r.owner, "network %q cannot have a router: its gateway address %s belongs to an existing router", name, taken.Gateway)
	} else {
		n.router, r.networks = r, append(r.networks, n)
	}
}

// existingRouter reports whether a router outside Berth is the default router of a subnet.
func (n *network) existingRouter(s tenantnet.Subnet) bool {
	return slices.Contains(parseAddresses(n.spec.GetRouterAddresses()...), s.Router)
}

// prefixes returns the subnets of the router's networks.
func (r *router) prefixes() (all []netip.Prefix) {
	for _, n := range r.networks {
		all = append(all, prefixesOf(n.subnets)...)
	}
	return all
}

// inside returns the prefixes behind the router: its subnets, and its static routes other than
// default routes.
func (r *router) inside() []netip.Prefix {
	all := r.prefixes()
	for _, route := range r.routes {
		if route.to.Bits() > 0 && !slices.Contains(all, route.to) {
			all = append(all, route.to)
		}
	}
	return all
}

func (r *router) networkAt(a netip.Addr) *network {
	n, _ := first(r.networks, func(n *network) bool { return contains(prefixesOf(n.subnets), a) })
	return n
}

func (r *router) snat() bool { return r.spec.Snat == nil || r.spec.GetSnat() }
