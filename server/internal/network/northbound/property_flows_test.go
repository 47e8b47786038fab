package northbound

import (
	"fmt"
	"math/rand/v2"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// modelFlows are UDP flows of random sizes that stay open while the topology, the rules and the backends change.
type modelFlows struct {
	// r is separate from the topology's source, so a seed's topologies do not depend on the flows.
	r    *rand.Rand
	open map[string]probe
	// backend serves the virtual IP, and forwarded the ports of a floating IP.
	backend   *modelHost
	forwarded map[string]*modelHost
}

const modelVirtual, modelForwards = "10.1.0.200", "203.0.113.90"

// shuffle chooses backends among the two hosts of the first network.
func (o *modelFlows) shuffle(f *fixture, m *modelWorld) {
	hosts := m.hosts[:2]
	o.backend, o.forwarded = pick(o.r, hosts...), map[string]*modelHost{}
	for _, h := range hosts {
		f.register(h.workload, "echo", 82, h == o.backend)
	}
	ports, spec := []string{"53/udp", "54/udp"}, &berthv1.FloatingIP{ExternalNetwork: "public", Address: modelForwards}
	for _, port := range ports {
		o.forwarded[port] = pick(o.r, hosts...)
		spec.Forwards = append(spec.Forwards, &berthv1.PortForward{Port: port, To: 82, Target: o.forwarded[port].instance()})
	}
	f.set("a", "forwards", spec)
	f.set("a", "echo", &berthv1.VirtualIP{Network: "n0", Ports: ports, Addresses: []string{modelVirtual}})
}

// probes returns the flows with the answers that the model now expects, or with none.
func (o *modelFlows) probes(f *fixture, m *modelWorld) (all []probe) {
	add := func(from *modelHost, to, port, want string) {
		key := from.name + " " + to + " " + port
		p, ok := o.open[key]
		if !ok {
			p = probe{from: from.netns, to: to, port: port, size: payload(pick(o.r, packetSizes...), to)}
			p.flow, p.comment = f.flow(p), fmt.Sprintf("open flow of %d bytes from %s", p.size, from.name)
			o.open[key] = p
		}
		p.want = want
		all = append(all, p)
	}
	for i, h := range m.hosts {
		if h.floating != "" {
			add(m.outside, h.floating, "82/udp", m.answer(m.outside, h.floating, "82/udp"))
		}
		next := m.hosts[(i+1)%len(m.hosts)].address(i%4 > 1)
		add(h, next, "82/udp", m.answer(h, next, "82/udp"))
		switch {
		case h == o.backend:
		case h.namespace == "a" && m.connected(h.net, o.backend.net):
			add(h, modelVirtual, "54/udp", m.answer(h, o.backend.address(false), "82/udp"))
		default:
			add(h, modelVirtual, "54/udp", "")
		}
	}
	for _, port := range []string{"53/udp", "54/udp"} {
		h, want := o.forwarded[port], ""
		if h.net.router != nil && h.net.router.gateway && m.passes(h, true, nil, m.outside.address(false), "82/udp") {
			want = h.name + " " + m.outside.address(false) + "."
		}
		add(m.outside, modelForwards, port, want)
	}
	return all
}
