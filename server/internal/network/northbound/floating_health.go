package northbound

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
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

func (p *projection) noAddress(router owner, f family) {
	p.notReady("%s %q has no external %s address; see its status", router.kind, router.name, f.title())
}

// noteClosed adds a warning to targets for each target that accepts no connection through a floating IP. It has
// its own key, because programs parse the instance's address. The floating IP stays ready, because it is still
// the source of the instance's own connections, and because it may precede its job.
func (p *projection) noteClosed(s *space, f *floatingIP, targets map[string]string) {
	b := p.bind(s, f)
	note := func(target, why string) {
		if key := target + networkkind.FloatingWarning; why != "" && targets[key] == "" {
			targets[key] = "accepts no connections from outside: " + why
		}
	}
	for target, state := range b.targets {
		if state == errNotRunning.Error() {
			note(target, state)
		}
	}
	if b.target.IsValid() {
		note(f.spec.GetTarget(), p.closedAt(b.router, b.target, tenantnet.Ports{}))
	}
	if s.resources[f.owner].GetOwner() != "" { // the listeners of a load balancer are open, and it reports its replicas
		return
	}
	for _, fw := range b.forwards {
		why := "it has no ready instance"
		for i := 0; i < len(fw.to) && why != ""; i++ {
			why = p.closedAt(b.router, fw.to[i].Addr(), fw.portsAt(fw.to[i]))
		}
		note(fw.target, why)
	}
}

// closedAt returns why an address behind a router accepts no external connection on any of some ports, or "".
// The zero Ports stands for all.
func (w *world) closedAt(r *router, a netip.Addr, ports tenantnet.Ports) string {
	var pool netip.Prefix
	if inner, ok := r.embedded(a); ok {
		a, pool = inner, r.translator().prefixes[1]
	}
	n := r.networkAt(a)
	if n == nil {
		return ""
	}
	holder := newPort(w.view, w.view.PortAt(n.namespace, n.name, a))
	if holder == nil {
		holder = cmp.Or(w.portsAt(n, a)...)
	}
	if holder == nil && n.spec.GetPhysical() == nil {
		return "no running instance has the address " + a.String()
	}
	return w.space(n.namespace).closed(holder, familyOf(a), r.prefixes(), pool, ports)
}

// closed is like closedAt for a port, which may be nil. pool, if valid, has the sources after NAT64.
func (s *space) closed(p *port, f family, private []netip.Prefix, pool netip.Prefix, ports tenantnet.Ports) string {
	if p == nil || p.attach == nil {
		return ""
	}
	if p.ungrouped() {
		return "it has no security group; attach one with an ingress rule"
	}
	external := func(peer tenantnet.Peer) bool {
		return peer.Prefix.IsValid() && f.has(peer.Prefix.Addr()) && !covers(private, peer.Prefix) && (!pool.IsValid() || pool.Overlaps(peer.Prefix))
	}
	admits := func(rule tenantnet.Ports) bool {
		return ports.First == 0 || f.protocol(rule) == f.protocol(ports) && (rule.First == 0 || rule.Overlaps(ports))
	}
	var names []string
	for _, name := range p.attach.GetSecurityGroups() {
		for _, r := range rulesOf(s.groups[name], ingress) {
			if (len(r.peers) == 0 || slices.ContainsFunc(r.peers, external)) && (len(r.ports) == 0 || slices.ContainsFunc(r.ports, admits)) {
				return ""
			}
		}
		names = append(names, strconv.Quote(name))
	}
	missing := "external " + f.title() + " addresses"
	if pool.IsValid() {
		missing = "the NAT64 pool " + pool.String()
	}
	if ports.First != 0 {
		missing = ports.String() + " from " + missing
	}
	return fmt.Sprintf("add an ingress rule for %s to security group %s", missing, strings.Join(names, " or "))
}
