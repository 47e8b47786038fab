package northbound

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/network/tenantnet"
)

// A host on a physical network has no node that could translate for it, and a backend's node would send replies
// straight to that network. So the network's router sends both directions on a detour through a second router.
// That one has the load balancers, and runs on the same gateways.
//
//	router --(entry: peer ports)--> detour --(exit: a gateway port and a switch)--> router

// keyDetour is the key of the detour's router and switch.
const keyDetour = "detour"

// The offsets of a detour's addresses in its block of eight. The entry and the exit each have a subnet of four.
const (
	routerEntry, detourEntry = 1, 2
	routerExit, detourExit   = 5, 6
	// unroutedBlock follows the blocks of a router's 64 networks.
	unroutedBlock = 64
)

// detourAddress returns an address of a block. A policy cannot name a port, so each network has its own block.
func detourAddress(f family, block, offset int) netip.Prefix {
	return internalAddress(f, 0x200+8*block+offset)
}

// internalAddress returns an address for a link between routers, in a subnet of four. host is its last 16 bits.
func internalAddress(f family, host int) netip.Prefix {
	base, _ := linkEnds(f)
	raw := base.Addr().AsSlice()
	raw[len(raw)-2], raw[len(raw)-1] = byte(host>>8), byte(host)
	a, _ := netip.AddrFromSlice(raw)
	return netip.PrefixFrom(a, base.Bits())
}

func (n *network) detourAddress(f family, offset int) netip.Prefix {
	return detourAddress(f, slices.Index(n.router.networks, n), offset)
}

// detour adds the detour of a physical network that reaches a virtual IP.
func (p *projection) detour(n *network) {
	var mtus []int
	for _, other := range p.reachable(n) {
		if len(other.virtual) > 0 {
			mtus = append(mtus, int(tenantnet.MTU(other.spec, p.ovn)))
		}
	}
	if len(mtus) == 0 {
		return
	}
	r, name := n.router, n.routerPortName()+".detour"
	lr, detour, sw := p.ref(r.owner, tableRouter, ""), p.add(keyDetour, &logicalRouter{Name: name}).ref, p.add(keyDetour, &logicalSwitch{Name: name}).ref
	port := func(offset int) *routerPort {
		m := &routerPort{Name: name + strconv.Itoa(offset)}
		m.MAC, m.Networks = p.mac(m.Name).String(), []string{n.detourAddress(ipv4, offset).String(), n.detourAddress(ipv6, offset).String()}
		return m
	}
	out, in, exit, back := port(routerEntry), port(detourEntry), port(detourExit), port(routerExit)
	out.Peer, in.Peer = &in.Name, &out.Name
	// The error for a large packet must quote the virtual IP, so the check precedes the translation.
	out.Options = map[string]string{"gateway_mtu": strconv.Itoa(slices.Min(mtus))}
	p.add(out.Name, out, lr)
	p.add(in.Name, in, detour)
	p.add(back.Name, back, lr)
	physical := []string{n.spec.GetPhysical().GetName()}
	if r.gateway != nil {
		physical = r.physicalNetworks()
	}
	reasons := p.reasons // the owner of the router's own gateway port reports missing gateways
	p.gatewayChassis(r, p.add(exit.Name, exit, detour), physical...)
	p.reasons = reasons
	p.addRouterLink(exit.Name+".link", exit.Name, sw)
	p.addRouterLink(back.Name+".link", back.Name, sw)
	for _, f := range families {
		p.add(keyDetour+string(f), &staticRoute{Prefix: f.all().String(), Nexthop: n.detourAddress(f, routerExit).Addr().String(), OutputPort: &exit.Name}, detour)
	}
}

// divert sends the packets between a physical network and a virtual IP on the network's detour, which it returns.
// Replies are selected by address only, because fragments and ICMP errors have no ports.
func (p *projection) divert(v *virtualIP, n *network) ref {
	lr, detour := p.ref(n.router.owner, tableRouter, ""), p.ref(n.owner, tableRouter, keyDetour)
	fromBackends := v.network.routerPortName()
	if v.network.router != n.router {
		fromBackends, _ = linkEnd(n.router, v.network.router)
	}
	for _, a := range v.addresses {
		f := familyOf(a)
		key, clients := n.name+" "+string(f), texts(f.prefixes(prefixesOf(n.subnets)))
		if len(clients) == 0 {
			continue
		}
		reroute := func(key string, match ...string) {
			via := n.detourAddress(f, detourEntry).Addr().String()
			p.add(key, &routerPolicy{Priority: priorityGuard, Match: and(match...), Action: "reroute", Nexthops: []string{via}}, lr)
		}
		reroute(key, egress.ofPort(n.routerPortName()), f.in("src", clients), f.in("dst", []string{a.String()}))
		backends := p.runningBackends(v, f)
		if len(backends) == 0 {
			continue
		}
		reroute(key+" replies", egress.ofPort(fromBackends), f.in("src", backends), f.in("dst", clients))
		// A router translates replies only from the backends of its load balancers. This one gets no packets. It
		// extends that to the instances that are finishing their connections, and to packets without ports.
		p.add(key, &loadBalancer{
			Name: strings.Join([]string{"berth-replies", v.namespace, v.name, n.name, string(f)}, "."),
			VIPs: map[string]string{detourAddress(f, unroutedBlock, 1).Addr().String(): strings.Join(backends, ",")},
		}, detour)
	}
	return detour
}

// runningBackends returns the sorted addresses of a virtual IP's instances, ready or not.
func (w *world) runningBackends(v *virtualIP, f family) (all []string) {
	for _, b := range slices.Concat(w.backends(v.network, v.name, f, false), w.backends(v.network, v.name, f, true)) {
		all = append(all, b.Addr().String())
	}
	slices.Sort(all)
	return slices.Compact(all)
}
