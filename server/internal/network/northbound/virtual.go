package northbound

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/network/ipam"
)

// A virtual IP is a load balancer on the switches of its clients, so a packet is translated on the node
// that sends it. On its own network, the address resolves to the router's MAC address, and the router
// passes the translated packet back to the switch. The link to a VPN or a NAT64 gateway is such a switch too.
// For physical networks, see virtual_physical.go.

// virtualIP is the stable address of the service with its name.
type virtualIP struct {
	owner
	resource *berthv1.Resource
	network  *network
	ports    []tenantnet.Ports
	// addresses are those that the FSM has accepted.
	addresses []netip.Addr
}

func (s *space) addVirtual(r *berthv1.Resource) {
	spec := networkkind.VirtualIP.Spec(r)
	v := &virtualIP{owner: ownerOf(r), resource: r, network: s.networks[spec.GetNetwork()], ports: networkkind.VirtualPorts(spec)}
	if v.network == nil || v.network.spec.GetPhysical() != nil {
		s.problem(v.owner, "network %q does not exist or is not an overlay", spec.GetNetwork())
		return
	}
	if on, addresses := r.VirtualAddresses(); on == v.network.name {
		v.addresses = addresses
	}
	s.virtual[v.name] = v
	v.network.virtual = append(v.network.virtual, v)
	s.openListeners(r, v.ports...)
}

// openListeners records ports on which the replicas of a load balancer accept any client, if r belongs
// to one.
func (s *space) openListeners(r *berthv1.Resource, ports ...tenantnet.Ports) {
	for _, p := range ports {
		if r.GetOwner() != "" && !slices.Contains(s.listeners[r.GetName()], p) {
			s.listeners[r.GetName()] = append(s.listeners[r.GetName()], p)
		}
	}
}

// incomplete reports whether the virtual IP lacks an address in a subnet.
func (v *virtualIP) incomplete() bool { return len(v.addresses) < len(v.network.subnets) }

// backends returns the sorted addresses of a service's ready instances on a network. An instance has the
// port 0 if its service has none. With draining, it returns those that still run but are not ready.
func (w *world) backends(n *network, service string, f family, draining bool) (all []netip.AddrPort) {
	for i := range w.view.ServiceInstances(n.namespace, service) {
		if i.GetReady() == draining || tenantnet.IsProxyName(service) && i.GetJob() != service {
			continue
		}
		for _, own := range i.GetAddresses() {
			// Agents report the addresses, so only those in the allocation's grant count.
			a, err := netip.ParseAddr(own.GetAddress())
			if err == nil && own.GetNetwork() == n.name && f.has(a) && w.view.PortAt(n.namespace, n.name, a).HeldBy(i.GetAllocId()) {
				all = append(all, netip.AddrPortFrom(a, uint16(i.GetPort())))
			}
		}
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.Compact(all)
}

// targets returns where a port of the virtual IP leads.
func (w *world) targets(v *virtualIP, f family, port uint16) []netip.AddrPort {
	all := w.backends(v.network, v.name, f, false)
	for i, b := range all {
		all[i] = netip.AddrPortFrom(b.Addr(), cmp.Or(b.Port(), port))
	}
	return all
}

// translators returns the switches and routers that translate for the clients of a virtual IP.
func (p *projection) translators(v *virtualIP) (all []ref) {
	for _, n := range p.reachable(v.network) {
		if n.spec.GetPhysical() == nil {
			all = append(all, p.ref(n.owner, tableSwitch, ""))
		} else {
			all = append(all, p.divert(v, n))
		}
	}
	for _, s := range v.network.router.sites {
		if slices.ContainsFunc(v.addresses, s.reaches) {
			all = append(all, p.ref(s.owner, tableSwitch, ""))
		}
	}
	return all
}

// chooseAddresses returns the addresses for a virtual IP's status. The older virtual IPs that still wait
// choose first, so that those created together do not compete.
func (w *world) chooseAddresses(v *virtualIP) ([]netip.Addr, error) {
	chosen := map[netip.Addr]bool{}
	if v.incomplete() {
		for _, older := range v.network.virtual[:slices.Index(v.network.virtual, v)] {
			if older.incomplete() {
				_, _ = ipam.Virtual(w.view, older.resource, v.network.spec, chosen) // its own projection reports the error
			}
		}
	}
	return ipam.Virtual(w.view, v.resource, v.network.spec, chosen)
}

func (p *projection) virtualIP(v *virtualIP) {
	if v == nil {
		return
	}
	addresses, err := p.chooseAddresses(v)
	if p.details = (&berthv1.VirtualIPStatus{Network: v.network.name, Addresses: texts(addresses)}); err != nil {
		p.notReady("%v", err)
	} else if !slices.Equal(addresses, v.addresses) {
		p.notReady("assigning an address")
	}
	balancers := p.balancers("berth-virtual."+v.namespace+"."+v.name, map[string]string{"reject": "true"}, p.translators(v)...)
	for _, a := range v.addresses {
		for _, port := range v.ports {
			balancers(port.Protocol, netip.AddrPortFrom(a, port.First), p.targets(v, familyOf(a), port.First))
		}
	}
}

// balancers returns a function that adds an entry to the owner's load balancer for a protocol.
func (p *projection) balancers(name string, options map[string]string, parents ...ref) func(protocol string, from netip.AddrPort, to []netip.AddrPort) {
	rows := map[string]*loadBalancer{}
	return func(protocol string, from netip.AddrPort, to []netip.AddrPort) {
		if rows[protocol] == nil {
			rows[protocol] = &loadBalancer{Name: name + "." + protocol, Protocol: &protocol, VIPs: map[string]string{}, Options: map[string]string{}}
			maps.Copy(rows[protocol].Options, options)
			if protocol == "udp" { // a client that keeps its port would otherwise keep a backend that is gone
				rows[protocol].Options["ct_flush"] = "true"
			}
			p.add(protocol, rows[protocol], parents...)
		}
		rows[protocol].VIPs[from.String()] = joinBackends(to)
	}
}

// virtualNeighbors returns the entry with which a network's switch resolves its virtual IPs, or nothing.
func (n *network) virtualNeighbors(routerMAC string) []string {
	entry := []string{routerMAC}
	for _, v := range n.virtual {
		entry = append(entry, texts(v.addresses)...)
	}
	if len(entry) == 1 {
		return nil
	}
	return []string{strings.Join(entry, " ")}
}

// serviceRules adds the ACLs of a service's members on a network.
func (p *projection) serviceRules(s *space, n *network, pg ref, name string) {
	// An instance that reaches itself through its virtual IP sees that address as the source.
	if v := s.virtual[p.owner.name]; v != nil && v.network == n {
		for _, a := range v.addresses {
			p.acl(pg, ingress, priorityAllow, allow, ingress.ofGroup(name), anyIn("src", []netip.Prefix{hostPrefix(a)}))
		}
	}
	for _, port := range s.listeners[p.owner.name] {
		p.acl(pg, ingress, priorityAllow, allow, ingress.ofGroup(name), "ip", ipv4.portsMatch(port))
	}
}

// virtualAt returns the virtual IP that has an address for the clients on a network, or nil.
func (w *world) virtualAt(from *network, a netip.Addr) *virtualIP {
	for _, n := range w.reachable(from) {
		if v, ok := first(n.virtual, func(v *virtualIP) bool { return slices.Contains(v.addresses, a) }); ok {
			return v
		}
	}
	return nil
}

// balance replaces the destination with a backend of a virtual IP. It prefers another instance than the source.
func (t *tracer) balance(v *virtualIP) bool {
	if !slices.Contains(v.ports, t.ports) {
		return t.step(v.owner, t.dst, false, "it does not forward %s", t.ports)
	}
	virtual, port := t.dst, t.ports.First
	all := t.targets(v, familyOf(t.dst), port)
	if len(all) == 0 {
		return t.step(v.owner, virtual, false, "service %q has no ready instance on network %q", v.name, v.network.name)
	}
	to, _ := first(all, func(b netip.AddrPort) bool { return b.Addr() != t.src })
	to = cmp.Or(to, all[0])
	t.dst, t.ports.First, t.ports.Last = to.Addr(), to.Port(), to.Port()
	return t.step(v.owner, virtual, true, "port %d forwarded to %s (ready instances: %d)", port, to, len(all))
}

// routeFromSite follows a packet that a VPN or a NAT64 gateway passes to its router.
func (t *tracer) routeFromSite(s *site) bool {
	if n := s.router.networkAt(t.dst); n != nil {
		if v := t.virtualAt(n, t.dst); v != nil && !t.balance(v) {
			return false
		}
	}
	return t.route(s.router)
}

func joinBackends(all []netip.AddrPort) string { return strings.Join(texts(all), ",") }
