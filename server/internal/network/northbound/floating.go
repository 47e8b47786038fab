package northbound

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// errNotRunning does not make a floating IP unready, because its job may be submitted after it.
var errNotRunning = errors.New("the instance is not running")

type floatingIP struct {
	owner
	spec *berthv1.FloatingIP
	// bound caches world.bind. The projector clears it when a port of a target changes.
	bound *binding
}

// binding is a floating IP with its targets resolved.
type binding struct {
	router *router // nil if no target is resolved
	// target receives all traffic, unless it is the zero address.
	target   netip.Addr
	forwards []forward
	targets  map[string]string // for the status
	problems []string
}

type forward struct {
	ports  tenantnet.Ports
	target string
	// to receive new connections to the first port. draining may still have some.
	to, draining []netip.AddrPort
}

// backends returns the receivers of one of the ports.
func (fw forward) backends(port uint16) (all []netip.AddrPort) {
	for _, to := range fw.to {
		all = append(all, netip.AddrPortFrom(to.Addr(), to.Port()+(port-fw.ports.First)))
	}
	return all
}

// portsAt returns the ports on which a backend receives the connections.
func (fw forward) portsAt(to netip.AddrPort) tenantnet.Ports {
	return tenantnet.Ports{Protocol: fw.ports.Protocol, First: to.Port(), Last: to.Port() + (fw.ports.Last - fw.ports.First)}
}

func (s *space) floatingIP(name string) *floatingIP {
	f, _ := first(s.floating, func(f *floatingIP) bool { return f.name == name })
	return f
}

// follows reports whether an instance or a service is a target.
func (f *floatingIP) follows(instance string) bool {
	return f.spec.GetTarget() == instance || slices.ContainsFunc(f.spec.GetForwards(), func(p *berthv1.PortForward) bool { return p.GetTarget() == instance })
}

// portsOf returns the ports of an instance: those that are held first, in the order of its attach
// blocks. During an update, the older of two allocations comes first.
func (w *world) portsOf(namespace string, target tenantnet.Target) (ports []*berthv1.NetworkPort) {
	for p := range w.view.PortsFrom(&berthv1.NetworkPort{Namespace: namespace, Job: target.Job, Group: target.Group, Index: target.Index}) {
		if p.GetNamespace() != namespace || !target.Matches(p.GetJob(), p.GetGroup(), p.GetIndex()) {
			break
		}
		ports = append(ports, p)
	}
	rank := func(p *berthv1.NetworkPort) []uint64 {
		if len(p.GetHolders()) == 0 {
			return []uint64{1}
		}
		row := w.view.AllocRow(p.GetHolders()[0].GetAllocId())
		if !row.Exists() {
			return []uint64{1}
		}
		position := slices.IndexFunc(row.Assignment().GetAttachments(), func(g *berthv1.AttachmentGrant) bool { return g.GetPort() == p.GetGrant().GetPort() })
		return []uint64{0, row.CreateRevision(), uint64(position)}
	}
	slices.SortStableFunc(ports, func(a, b *berthv1.NetworkPort) int { return slices.Compare(rank(a), rank(b)) })
	return ports
}

// resolve returns the network and address of a target.
func (w *world) resolve(s *space, f *floatingIP, text string, in family) (*network, netip.Addr, error) {
	c := s.claims[f.owner]
	target, err := tenantnet.ParseTarget(text)
	if err != nil {
		return nil, netip.Addr{}, err
	}
	leads := func(n *network, a netip.Addr) bool {
		return n != nil && cmp.Or(f.spec.GetNetwork(), n.name) == n.name && n.router != nil && n.router.gateway == c.external &&
			in.has(a) && contains(prefixesOf(n.subnets), a)
	}
	if target.Address.IsValid() {
		if n, ok := first(sortedValues(s.networks), func(n *network) bool { return leads(n, target.Address) }); ok {
			return n, target.Address, nil
		}
	} else if ports := w.portsOf(s.name, target); len(ports) == 0 {
		return nil, netip.Addr{}, errNotRunning
	} else {
		for _, p := range ports {
			n := s.networks[p.GetGrant().GetNetwork()]
			if a, ok := first(p.GetGrant().IPs(), func(a netip.Addr) bool { return leads(n, a) }); ok {
				return n, a, nil
			}
		}
		if name := f.spec.GetNetwork(); name != "" && !slices.ContainsFunc(ports, func(p *berthv1.NetworkPort) bool { return p.GetGrant().GetNetwork() == name }) {
			return nil, netip.Addr{}, fmt.Errorf("it is not attached to network %q; change or remove the floating IP's network", name)
		}
	}
	return nil, netip.Addr{}, fmt.Errorf("it has no %s address on a network whose gateway is %q; set the gateway of its network or router", in.title(), c.external.name())
}

func (w *world) bind(s *space, f *floatingIP) *binding {
	if f.bound != nil {
		return f.bound
	}
	b := &binding{targets: map[string]string{}}
	resolve := func(text string) netip.Addr {
		if text == "" || s.claims[f.owner].external == nil {
			return netip.Addr{}
		}
		n, a, err := w.resolveOrTranslate(s, f, text)
		if err == nil && cmp.Or(b.router, n.router) != n.router {
			err = errors.New("it is behind another router than the other targets")
		}
		if err == nil {
			b.router, b.targets[text] = n.router, a.String()
			return a
		}
		if b.targets[text] = err.Error(); !errors.Is(err, errNotRunning) {
			b.problems = append(b.problems, fmt.Sprintf("cannot reach target %s: %v", text, err))
		}
		return netip.Addr{}
	}
	b.target = resolve(f.spec.GetTarget())
	for _, given := range f.spec.GetForwards() {
		if service, ok := strings.CutPrefix(given.GetTarget(), tenantnet.ServiceTarget); ok {
			w.bindService(s, f, b, given, service)
			continue
		}
		ports, err := tenantnet.ParsePorts(given.GetPort())
		if a := resolve(given.GetTarget()); err == nil && a.IsValid() {
			to := netip.AddrPortFrom(a, cmp.Or(uint16(given.GetTo()), ports.First))
			b.forwards = append(b.forwards, forward{ports: ports, target: given.GetTarget(), to: []netip.AddrPort{to}})
		}
	}
	f.bound = b
	return b
}

// publicAddress returns the address of a floating IP, if its router can use it.
func (w *world) publicAddress(s *space, f *floatingIP) (netip.Addr, bool) {
	active, r := w.active(s.claims[f.owner]), w.bind(s, f).router
	if len(active) == 0 || r == nil || !slices.ContainsFunc(w.active(s.claims[r.owner]), familyOf(active[0]).has) {
		return netip.Addr{}, false
	}
	return active[0], true
}

// outboundIP returns the floating IP that an address behind a router uses as its source, or nil.
func (w *world) outboundIP(r *router, a netip.Addr) *floatingIP {
	s := w.space(r.namespace)
	f, _ := first(s.floating, func(f *floatingIP) bool {
		if b := w.bind(s, f); b.router != r || b.target != a {
			return false
		}
		_, ok := w.publicAddress(s, f)
		return ok
	})
	return f
}

func (p *projection) floatingIP(s *space, f *floatingIP) {
	if f == nil {
		return
	}
	c := s.claims[f.owner]
	assigned, active := p.addresses(c)
	b := p.bind(s, f)
	for _, problem := range b.problems { // several forwards can have the same target
		p.notReady("%s", problem)
	}
	status := &berthv1.FloatingIPStatus{Address: cmp.Or(texts(assigned)...), Targets: maps.Clone(b.targets)}
	p.noteClosed(s, f, status.Targets)
	if p.details = status; c.lender != nil {
		status.Address, status.Router = cmp.Or(texts(active)...), c.lender.owner.kind+"/"+c.lender.owner.name
		if len(active) == 0 {
			p.noAddress(c.lender.owner, c.families[0])
		}
	}
	public, ok := p.publicAddress(s, f)
	if !ok {
		if len(active) > 0 && b.router != nil {
			p.noAddress(b.router.owner, familyOf(active[0]))
		}
		return
	}
	p.checkGateways(b.router)
	p.checkTranslator(b)
	lr := p.ref(b.router.owner, tableRouter, "")
	if c.lender == nil {
		p.allowPublic(b.router, []netip.Prefix{hostPrefix(public)})
		p.routeInbound(c.external, public, p.ownAddress(b.router, familyOf(public)))
	}
	p.routeBySource(f, b, public)
	if b.target.IsValid() {
		m := &nat{Type: "dnat", ExternalIP: public.String(), LogicalIP: b.target.String()}
		if p.outboundIP(b.router, b.target) == f {
			m.Type = "dnat_and_snat"
		}
		p.add("", m, lr)
	}
	// The switches translate for their own ports. Otherwise a target would reply directly to a
	// client on its network, from an address that the client does not expect.
	parents := []ref{lr}
	for _, n := range b.router.networks {
		if n.spec.GetPhysical() == nil {
			parents = append(parents, p.ref(n.owner, tableSwitch, ""))
		}
	}
	balancers := p.balancers("berth."+s.name+"."+f.name, nil, parents...)
	for _, fw := range b.forwards {
		for i := range fw.ports.Count() { // OVN has no ranges
			port := fw.ports.First + uint16(i)
			balancers(fw.ports.Protocol, netip.AddrPortFrom(public, port), fw.backends(port))
		}
	}
	p.keepDraining(s, b, public)
}
