package northbound

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/tenantnet"
)

// checkGateways makes the owner unready if no node can forward between a router and its external network.
// The last report of a silent node is no evidence that it can.
func (p *projection) checkGateways(r *router) {
	physical := r.physicalNetworks()
	var silentNodes []string
	for _, node := range p.gatewaysOf(r, physical...) {
		if !working(node, physical...) {
			continue
		}
		if !silent(node) {
			return
		}
		silentNodes = append(silentNodes, node.GetName())
	}
	if silentNodes == nil {
		p.noGateway(physical...)
		return
	}
	slices.Sort(silentNodes)
	p.notReady("every gateway node with a link to physical network %s is down or disconnected (%s); see berth node status",
		strings.Join(physical, " and "), strings.Join(silentNodes, ", "))
}

// noteClosed adds a warning to targets for each instance that accepts no connection through a floating IP. It has
// its own key, because programs parse the instance's address. The floating IP stays ready, because it is still
// the source of the instance's own connections.
func (p *projection) noteClosed(s *space, b *binding, targets map[string]string) {
	for text, address := range b.targets {
		a, err := netip.ParseAddr(address)
		if err != nil {
			continue
		}
		n := b.router.networkAt(a)
		if n == nil {
			continue
		}
		if stored := p.view.PortAt(s.name, n.name, a); stored != nil {
			if why := s.closed(newPort(p.view, stored), familyOf(a), b.router.prefixes()); why != "" {
				targets[text+" (warning)"] = "accepts no connections from outside: " + why
			}
		}
	}
}

// closed returns why a port, which may be nil, accepts no connection from an external address, or "".
func (s *space) closed(p *port, f family, private []netip.Prefix) string {
	if p == nil || p.attach == nil {
		return ""
	}
	if p.ungrouped() {
		return "it has no security group; attach one with an ingress rule"
	}
	external := func(peer tenantnet.Peer) bool {
		return peer.Prefix.IsValid() && f.has(peer.Prefix.Addr()) && !covers(private, peer.Prefix)
	}
	var names []string
	for _, name := range p.attach.GetSecurityGroups() {
		for _, r := range rulesOf(s.groups[name], ingress) {
			if len(r.peers) == 0 || slices.ContainsFunc(r.peers, external) {
				return ""
			}
		}
		names = append(names, strconv.Quote(name))
	}
	return fmt.Sprintf("add an ingress rule for external %s addresses to security group %s", f.title(), strings.Join(names, " or "))
}
