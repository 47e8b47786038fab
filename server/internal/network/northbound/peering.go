package northbound

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/tenantnet"
)

// The states of a peering. The reason for waiting does not reveal whether the other router exists.
const (
	peerActive  = "active"
	peerWaiting = "waiting for the other router to list this one as a peer"
)

// peerOwners returns the routers that r lists, by their text in the spec.
func (r *router) peerOwners() map[string]owner {
	peers := map[string]owner{}
	for _, text := range r.spec.GetPeers() {
		if namespace, name, err := tenantnet.ParseRouterPeer(text, r.namespace); err == nil {
			peers[text] = owner{kindRouter, namespace, name}
		}
	}
	return peers
}

// listing returns the text with which r lists another router, or "".
func (r *router) listing(other *router) string {
	text, _ := first(r.spec.GetPeers(), func(text string) bool {
		namespace, name, err := tenantnet.ParseRouterPeer(text, r.namespace)
		return err == nil && other.owner == owner{kindRouter, namespace, name}
	})
	return text
}

// accepted returns the routers that list r and that r lists, in a fixed order.
func (w *world) accepted(r *router) (peers []*router) {
	for _, o := range r.peerOwners() {
		if peer := w.space(o.namespace).routers[o.name]; peer != nil && o != r.owner && peer.listing(r) != "" && !slices.Contains(peers, peer) {
			peers = append(peers, peer)
		}
	}
	slices.SortFunc(peers, func(a, b *router) int { return cmp.Compare(a.String(), b.String()) })
	return peers
}

// conflict returns a subnet of peer that r already reaches another way.
func (w *world) conflict(r, peer *router) (netip.Prefix, bool) {
	taken := append(r.prefixes(), r.sitePrefixes()...)
	if r.gateway != nil {
		taken = append(taken, prefixesOf(r.gateway.subnets)...)
	}
	for _, other := range w.accepted(r) {
		if _, unusable := overlap(other.prefixes(), r.prefixes()); !unusable && r.prefers(other, peer) {
			taken = append(taken, other.prefixes()...)
		}
	}
	return overlap(peer.prefixes(), taken)
}

// prefers reports whether a wins over b if their subnets overlap. An active peering wins, and then
// the peer whose networks changed less recently. So one peer cannot take over another's addresses.
func (r *router) prefers(a, b *router) bool {
	if active := r.peered[r.listing(a)] == peerActive; active != (r.peered[r.listing(b)] == peerActive) {
		return active
	}
	return cmp.Or(cmp.Compare(a.revision(), b.revision()), cmp.Compare(a.String(), b.String())) < 0
}

// revision returns the revision of the last change to a router or its networks.
func (r *router) revision() uint64 {
	revision := r.resource.GetSpecRevision()
	for _, n := range r.networks {
		revision = max(revision, n.revision)
	}
	return revision
}

// refusal returns why two routers that accept each other cannot peer, or "".
func (w *world) refusal(r, peer *router) string {
	if p, ok := w.conflict(r, peer); ok {
		return fmt.Sprintf("refused: the peer's subnet %s overlaps one that this router already reaches", p)
	}
	if p, ok := w.conflict(peer, r); ok {
		return fmt.Sprintf("refused: subnet %s overlaps one that the peer already reaches", p)
	}
	return ""
}

func (w *world) activePeers(r *router) []*router {
	return slices.DeleteFunc(w.accepted(r), func(peer *router) bool { return w.refusal(r, peer) != "" })
}

// peerings adds the router's half of each active peering, and returns the states of all.
func (p *projection) peerings(r *router) map[string]string {
	states, accepted := map[string]string{}, p.accepted(r)
	owners := r.peerOwners()
	for _, text := range r.spec.GetPeers() {
		peer, ok := first(accepted, func(peer *router) bool { return peer.owner == owners[text] })
		if !ok {
			states[text] = peerWaiting
		} else if states[text] = p.refusal(r, peer); states[text] != "" {
			p.notReady("peering with %s %s", text, states[text])
		} else {
			states[text] = peerActive
			p.peerLink(r, peer)
		}
	}
	return states
}

// linkEnd returns the name and IPv4 address of r's port to a peer. All links use the same two
// addresses, since every route names its port. See passErrors for the exception.
func linkEnd(r, peer *router) (string, netip.Addr) {
	host := byte(1)
	if r.String() > peer.String() {
		host = 2
	}
	return r.routerName() + ".peer." + peer.namespace + "." + peer.name, netip.AddrFrom4([4]byte{169, 254, 0, host})
}

func (p *projection) peerLink(r, peer *router) {
	name, address := linkEnd(r, peer)
	farName, farAddress := linkEnd(peer, r)
	lr := p.ref(r.owner, tableRouter, "")
	port := &routerPort{Name: name, MAC: p.mac(name).String(), Networks: []string{hostPrefix(address).String()}, Peer: &farName}
	p.add(name, port, lr)
	farAddress = cmp.Or(p.passErrors(r, peer, port), farAddress)
	mac := p.mac(farName)
	via := map[family]netip.Addr{
		ipv4: farAddress,
		ipv6: netip.AddrFrom16([16]byte{0: 0xfe, 0x80, 8: mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]}),
	}
	for _, prefix := range peer.prefixes() {
		p.addRoute(prefix, via[familyOf(prefix.Addr())], name)
	}
	// A peer can neither forge this router's addresses nor send through it.
	from := egress.ofPort(name)
	p.add(name, &routerPolicy{Priority: priorityDefault, Match: from, Action: drop}, lr)
	for _, f := range families {
		if src, dst := f.prefixes(peer.prefixes()), f.prefixes(r.prefixes()); len(src) > 0 && len(dst) > 0 {
			p.add(name+" "+string(f), &routerPolicy{Priority: priorityAllow, Match: and(from, f.in("src", texts(src)), f.in("dst", texts(dst))), Action: "allow"}, lr)
		}
	}
}

// reachable returns n, and the other networks of its namespace whose addresses it reaches.
// Their subnets do not overlap, so an address identifies a port.
func (w *world) reachable(n *network) []*network {
	networks := []*network{n}
	var taken []netip.Prefix
	if n.router != nil {
		networks, taken = slices.Clone(n.router.networks), w.private(n.router)
		for _, peer := range w.activePeers(n.router) {
			if peer.namespace == n.namespace {
				networks = append(networks, peer.networks...)
			}
		}
	}
	if len(n.spec.GetRouterAddresses()) == 0 {
		return networks
	}
	// Existing routers may connect physical networks.
	taken = append(taken, prefixesOf(n.subnets)...)
	for _, other := range sortedValues(w.space(n.namespace).networks) {
		if _, ambiguous := overlap(prefixesOf(other.subnets), taken); !ambiguous && len(other.spec.GetRouterAddresses()) > 0 {
			networks, taken = append(networks, other), append(taken, prefixesOf(other.subnets)...)
		}
	}
	return networks
}
