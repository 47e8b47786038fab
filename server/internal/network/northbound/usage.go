package northbound

import "net/netip"

// usage summarizes the ports, so that no other owner's projection has to visit them.
type usage struct {
	ports map[owner]*port
	// nodes counts the ports of each network by node.
	nodes map[owner]map[string]int
	// metal does the same for bare-metal machines.
	metal map[owner]map[string]int
	// sets counts a set's members on a network under the zero address, and their virtual IPs.
	sets map[membersOf]map[netip.Addr]int
	// machines counts the addresses of a set's bare-metal machines.
	machines map[membersOf]map[netip.Addr]int
}

// membersOf names the members that a security group or a service has on a network.
type membersOf struct {
	set     owner
	network string
}

func newUsage() *usage {
	return &usage{
		ports: map[owner]*port{}, nodes: map[owner]map[string]int{}, metal: map[owner]map[string]int{},
		sets: map[membersOf]map[netip.Addr]int{}, machines: map[membersOf]map[netip.Addr]int{},
	}
}

func (u *usage) has(set owner, n *network) bool { return u.sets[membersOf{set, n.name}] != nil }

// replace records a port, or with nil its absence. It calls changed for each network and set whose
// summary has changed.
func (u *usage) replace(o owner, p *port, changed func(owner)) {
	u.count(p, 1, changed)
	u.count(u.ports[o], -1, changed)
	if u.ports[o] = p; p == nil {
		delete(u.ports, o)
	}
}

func (u *usage) count(p *port, delta int, changed func(owner)) {
	if p == nil {
		return
	}
	network := owner{kindNetwork, p.GetNamespace(), p.network()}
	holders := u.nodes
	if p.machine {
		holders = u.metal
	}
	for _, holder := range p.GetHolders() {
		if count(holders, network, holder.GetNodeId(), delta) {
			changed(network)
		}
	}
	for _, set := range p.sets {
		for _, a := range append(p.virtualIPs(), netip.Addr{}) {
			if count(u.sets, membersOf{set, p.network()}, a, delta) {
				changed(set)
			}
			if p.machine && a.IsValid() && count(u.machines, membersOf{set, p.network()}, a, delta) {
				changed(set)
			}
		}
	}
}

// count changes a counter, and reports whether it has left or reached zero.
func count[K, L comparable](m map[K]map[L]int, k K, l L, delta int) bool {
	before := m[k][l]
	if before+delta == 0 {
		remove(m, k, l)
		return true
	}
	put(m, k, l, before+delta)
	return before == 0
}
