package northbound

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// endpoint is a possible source or destination. Outside tenant networks, it has only an address.
type endpoint struct {
	network *network
	port    *port
	address netip.Addr
}

// Trace reports which rules and routes decide about the first packet of a connection. It evaluates
// the topology that the projection uses, so it needs no database and runs on any server. The result
// names nothing outside the namespace.
func Trace(view *state.View, namespace string, q *berthv1.TraceConnectionRequest) (*berthv1.TraceConnectionResponse, error) {
	t := &tracer{world: newWorld(view), namespace: namespace}
	var err error
	t.ports, err = tenantnet.ParsePorts(cmp.Or(q.GetPort(), "icmp"))
	if needsPort := t.ports.Protocol != "" && t.ports.Protocol != "icmp"; err != nil || t.ports.First != t.ports.Last || needsPort && t.ports.First == 0 {
		return nil, problem.New(problem.Invalid, "port", "invalid port %.80q", q.GetPort()).WithRemedy("specify one port, such as 443/tcp or 53/udp, or icmp")
	}
	s := t.space(namespace)
	if q.GetNetwork() != "" && s.networks[q.GetNetwork()] == nil {
		return nil, problem.New(problem.NotFound, "network", "network %.80q not found", q.GetNetwork()).WithRemedy("list them with berth network list")
	}
	sources, err := t.sources(s, q)
	if err != nil {
		return nil, err
	}
	destinations, err := t.destinations(s, q.GetTo())
	if err != nil {
		return nil, err
	}
	var from, to endpoint
	best := 0
	for _, a := range sources {
		for _, b := range destinations {
			if score := t.affinity(a, b); score > best {
				from, to, best = a, b, score
			}
		}
	}
	if best == 0 {
		return nil, problem.New(problem.Invalid, "to", "the source and the destination have no address family in common").WithRemedy("specify an address of the source's family")
	}
	t.src, t.dst = from.address, to.address
	return &berthv1.TraceConnectionResponse{Allowed: t.run(from, to), Steps: t.steps}, nil
}

// affinity ranks the pairs of endpoints as a workload's routes would. 0: the pair is unusable.
func (t *tracer) affinity(from, to endpoint) int {
	switch {
	case from.address.Is4() != to.address.Is4():
		return 0
	case from.network == nil:
		return 1
	case cmp.Or(to.network, from.network) == from.network && contains(prefixesOf(from.network.subnets), to.address):
		return 3
	case slices.Contains(t.reachable(from.network), to.network):
		return 2
	}
	return 1
}

func (t *tracer) sources(s *space, q *berthv1.TraceConnectionRequest) (sources []endpoint, err error) {
	a, err := tenantnet.ParseAddress(q.GetFrom())
	if err != nil {
		if sources, err = t.instance(s, "from", q.GetFrom()); err != nil {
			return nil, err
		}
	}
	for _, n := range sortedValues(s.networks) {
		if contains(prefixesOf(n.subnets), a) {
			sources = append(sources, endpoint{n, cmp.Or(t.portsAt(n, a)...), a})
		}
	}
	sources = slices.DeleteFunc(sources, func(e endpoint) bool { return cmp.Or(q.GetNetwork(), e.network.name) != e.network.name })
	switch {
	case len(sources) == 0 && q.GetNetwork() != "":
		return nil, problem.New(problem.Invalid, "network", "%s is not on network %q", q.GetFrom(), q.GetNetwork()).WithRemedy("list the attachments with berth network status")
	case len(sources) == 0:
		return []endpoint{{address: a}}, nil
	case len(sources) > 1 && a.IsValid():
		return nil, problem.New(problem.Invalid, "network", "%s is in the subnets of several networks", a).WithRemedy("specify the source's network")
	}
	return sources, nil
}

func (t *tracer) destinations(s *space, text string) ([]endpoint, error) {
	if a, err := tenantnet.ParseAddress(text); err == nil {
		return []endpoint{{address: a}}, nil
	}
	if f := s.floatingIP(text); f != nil {
		if active := t.active(s.claims[f.owner]); len(active) > 0 {
			return []endpoint{{address: active[0]}}, nil
		}
		return nil, problem.New(problem.Conflict, "to", "floating IP %q has no address", text).WithRemedy("run berth describe floating_ip %s for the reason", text)
	}
	if v := s.virtual[text]; v != nil && len(v.addresses) > 0 {
		var endpoints []endpoint
		for _, a := range v.addresses {
			endpoints = append(endpoints, endpoint{network: v.network, address: a})
		}
		return endpoints, nil
	}
	return t.instance(s, "to", text)
}

// instance returns the addresses of a running instance.
func (t *tracer) instance(s *space, field, text string) (endpoints []endpoint, err error) {
	target, err := tenantnet.ParseTarget(text)
	if err != nil || !target.Instance {
		return nil, problem.New(problem.Invalid, field, "%.80q is not an instance, an address or the destination's floating IP", text).
			WithRemedy("write an instance as JOB.GROUP[INDEX], such as shop.web[0]")
	}
	for _, stored := range t.portsOf(s.name, target) {
		if p, n := newPort(t.view, stored), s.networks[stored.GetGrant().GetNetwork()]; p != nil && n != nil {
			for _, a := range p.addresses {
				endpoints = append(endpoints, endpoint{n, p, a})
			}
		}
	}
	if len(endpoints) == 0 {
		return nil, problem.New(problem.NotFound, field, "instance %s is not running on a tenant network", text).WithRemedy("list the attachments with berth network status")
	}
	return endpoints, nil
}

// portsAt returns the ports that may use an address: the one that it is granted to, and then those
// that allow it.
func (w *world) portsAt(n *network, a netip.Addr) (ports []*port) {
	for stored := range w.view.Ports(n.namespace, n.name) {
		if slices.Contains(stored.GetGrant().IPs(), a) {
			ports = slices.Insert(ports, 0, newPort(w.view, stored))
		} else if len(w.view.AttachOf(stored).GetAllowedAddresses()) > 0 {
			if p := newPort(w.view, stored); p != nil && contains(p.allowed, a) {
				ports = append(ports, p)
			}
		}
	}
	return slices.DeleteFunc(ports, func(p *port) bool { return p == nil })
}
