package northbound

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// bindService adds a forward to the ready instances of a service.
func (w *world) bindService(s *space, f *floatingIP, b *binding, given *berthv1.PortForward, service string) {
	c, n := s.claims[f.owner], s.networks[f.spec.GetNetwork()]
	ports, err := tenantnet.ParsePorts(given.GetPort())
	if err != nil || c.external == nil {
		return
	}
	in, nat64 := backendFamily(c.families[0], n)
	if n == nil || n.router == nil || n.router.gateway != c.external || cmp.Or(b.router, n.router) != n.router || len(in.prefixes(prefixesOf(n.subnets))) == 0 {
		b.targets[given.GetTarget()] = fmt.Sprintf("network %q has no %s subnet with the gateway %q", f.spec.GetNetwork(), c.families[0].title(), c.external.name())
		b.problems = append(b.problems, b.targets[given.GetTarget()]+"; set the gateway of the network or its router")
		return
	}
	on := func(all []netip.AddrPort) []netip.AddrPort {
		for i, to := range all {
			all[i] = netip.AddrPortFrom(embed(nat64, to.Addr()), cmp.Or(uint16(given.GetTo()), to.Port(), ports.First))
		}
		return all
	}
	fw := forward{ports: ports, target: given.GetTarget(), to: on(w.backends(n, service, in, false))}
	if ports.Protocol == "tcp" {
		fw.draining = on(w.backends(n, service, in, true))
	}
	b.router, b.forwards = n.router, append(b.forwards, fw)
	b.targets[given.GetTarget()] = fmt.Sprintf("ready instances: %d", len(fw.to))
}

// keepDraining lets instances that are no longer ready finish their connections. A router translates
// replies only from the backends of its load balancers, so those instances remain the backends of an
// unused port, which the external switch blocks.
func (p *projection) keepDraining(s *space, b *binding, public netip.Addr) {
	var draining []netip.AddrPort
	for _, fw := range b.forwards {
		draining = append(draining, fw.draining...)
	}
	if len(draining) == 0 {
		return
	}
	slices.SortFunc(draining, netip.AddrPort.Compare)
	protocol, port := "tcp", s.sparePort(p.owner)
	p.add("draining", &loadBalancer{
		Name: "berth-draining." + p.owner.namespace + "." + p.owner.name, Protocol: &protocol,
		VIPs: map[string]string{netip.AddrPortFrom(public, port).String(): joinBackends(slices.Compact(draining))},
	}, p.ref(b.router.owner, tableRouter, ""))
	p.acl(p.ref(ownerOf(b.router.gateway.resource), tableSwitch, ""), ingress, priorityGuard, drop,
		ingress.ofPort(b.router.uplinkName()), anyIn("dst", []netip.Prefix{hostPrefix(public)}), fmt.Sprint("tcp.dst == ", port))
}

// sparePort returns a TCP port of a floating IP's address that has no other use. On a router's address, each
// floating IP gets another one, from below the source ports of outbound connections.
func (s *space) sparePort(o owner) uint16 {
	var used []tenantnet.Ports
	lender, skip, seen := s.claims[o].lender, 0, 0
	for _, f := range s.floating {
		if f.owner == o {
			skip = seen
		}
		if f.owner == o || lender != nil && s.claims[f.owner].lender == lender {
			used, seen = append(used, networkkind.ForwardedPorts(f.spec)...), seen+1
		}
	}
	for i := range uint16(math.MaxUint16) {
		port := math.MaxUint16 - i
		if lender != nil {
			port = i + 1
		}
		if !slices.ContainsFunc(used, tenantnet.Ports{Protocol: "tcp", First: port, Last: port}.Overlaps) {
			if skip--; skip < 0 {
				return port
			}
		}
	}
	return math.MaxUint16
}
