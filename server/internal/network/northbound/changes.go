package northbound

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// pending is what the sources have seen and the projector has not.
type pending struct {
	db *database
	// offline is why db is nil. Both are nil until the first attempt to connect has ended.
	offline error

	everything, gateways bool
	// sites is set if the appliances' nodes or reports have changed.
	sites bool
	// resources is true for a change of the spec, and false for a change of the status.
	resources map[owner]bool
	ports     map[owner]bool
	// services are those whose instances have changed.
	services map[owner]bool
	// published are the nodes' published ports, if they have changed.
	published *[]berthv1.PortRange
	// edited are the owners whose rows have changed in the database.
	edited map[owner]bool
}

func (p *projector) note(change func(*pending)) {
	p.mu.Lock()
	change(&p.pending)
	p.mu.Unlock()
	p.loop.Add(struct{}{})
}

func (p *projector) noteChange(c *state.Change) {
	switch item := cmp.Or(c.Item(), c.Before()).(type) {
	case *berthv1.NetworkPort:
		p.note(func(n *pending) { n.ports[portOwner(item)] = true })
	case *berthv1.ServiceInstance:
		if before, _ := c.Before().(*berthv1.ServiceInstance); item.GetNetwork()+before.GetNetwork() != "" {
			p.note(func(n *pending) { n.services[owner{kindService, item.GetNamespace(), item.GetService()}] = true })
		}
	case *berthv1.Node:
		before, _ := c.Before().(*berthv1.Node)
		after, _ := c.Item().(*berthv1.Node)
		if before != nil && after != nil && tenantnet.Chassis(before) != tenantnet.Chassis(after) {
			p.note(func(n *pending) { n.everything = true })
		} else if gatewayState(before) != gatewayState(after) {
			p.note(func(n *pending) { n.gateways = true })
		} else if siteState(before) != siteState(after) || !slices.EqualFunc(before.GetSites(), after.GetSites(), sameReport) {
			p.note(func(n *pending) { n.sites = true })
		}
	case *berthv1.Resource:
		before, _ := c.Before().(*berthv1.Resource)
		after, _ := c.Item().(*berthv1.Resource)
		o, spec := ownerOf(item), versionOf(before) != versionOf(after)
		switch {
		case spec && (o.kind == networkkind.OVN.Name || o.kind == kindExternal || o.kind == kindBGP):
			p.note(func(n *pending) { n.everything = true })
		case o.kind == securitykind.EgressPolicy.Name && (spec || !proto.Equal(before.GetStatus().GetDetails(), after.GetStatus().GetDetails())):
			p.note(func(n *pending) { n.everything = true })
		case o.kind == traffickind.LoadBalancer.Name:
			for r := range p.Store.View().Resources(kindBGP, "") {
				p.note(func(n *pending) { n.edited[ownerOf(r)] = true })
			}
		case !slices.Contains(namespacedKinds, o.kind):
		case spec || !proto.Equal(before.GetStatus().GetDetails(), after.GetStatus().GetDetails()):
			p.note(func(n *pending) { n.resources[o] = n.resources[o] || spec })
		}
	}
}

// takePending returns the pending changes, with at most maxPorts ports.
func (p *projector) takePending() pending {
	p.mu.Lock()
	defer p.mu.Unlock()
	taken := p.pending
	p.pending = pending{db: taken.db, offline: taken.offline, resources: map[owner]bool{}, ports: map[owner]bool{}, edited: map[owner]bool{}, services: map[owner]bool{}}
	if len(taken.ports) > maxPorts && !taken.everything {
		p.pending.ports, taken.ports = taken.ports, map[owner]bool{}
		for o := range p.pending.ports {
			delete(p.pending.ports, o)
			if taken.ports[o] = true; len(taken.ports) == maxPorts {
				break
			}
		}
		p.loop.Add(struct{}{})
	}
	return taken
}

// apply updates the world, and marks the owners that the changes may affect.
func (p *projector) apply(n pending) {
	maps.Copy(p.dirty, n.edited)
	reloads := n.everything || p.world == nil
	if reloads {
		p.reload()
	}
	if n.published != nil {
		p.world.published, p.dirty[exceptionsOwner] = *n.published, true
	}
	if reloads {
		return
	}
	p.world.view = p.Store.View()
	p.applyResources(n.resources)
	sets := map[string]bool{}    // the namespaces in which a set's summary has changed
	networks := map[owner]bool{} // those whose ports have changed
	for o := range n.ports {
		network, name, _ := strings.Cut(o.name, "/")
		networks[owner{kindNetwork, o.namespace, network}] = true
		p.applyPort(o, p.world.view.Port(o.namespace, network, name), sets)
	}
	for o := range networks {
		p.applyFormer(o)
		p.markFollowers(o)
	}
	for o := range n.services {
		p.applyService(o)
	}
	for namespace := range sets {
		p.markKind(p.world.space(namespace), kindGroup)
	}
	if n.gateways {
		clear(p.world.gateways)
		for _, s := range p.world.spaces {
			p.markKind(s, kindNetwork)
			p.markKind(s, kindRouter)
			p.markKind(s, kindFloating)
		}
		p.markExternal()
	}
	if n.gateways || n.sites {
		p.applySites()
	}
}

func sameReport(a, b *berthv1.SiteReport) bool { return proto.Equal(a, b) }

// applySites marks the resources that have appliances, and the routers whose learned routes have changed.
func (p *projector) applySites() {
	w, before := p.world, p.world.routes
	w.routes = map[string][]route{}
	for name, routes := range before {
		if e := w.external(name); e != nil && !slices.Equal(routes, w.learned(e)) {
			for _, s := range w.spaces {
				for _, r := range s.uplinked(e) {
					p.dirty[r.owner] = true
				}
			}
		}
	}
	for network := range w.usage.metal {
		p.dirty[network] = true
	}
	for _, kind := range []string{kindBGP, kindVPN, kindNAT64, kindMirror} {
		for r := range w.view.Resources(kind, "") {
			if p.dirty[ownerOf(r)] = true; kind == kindNAT64 { // see checkTranslator
				p.markKind(w.space(r.GetNamespace()), kindFloating)
			}
		}
	}
}

// markDependents marks the resources whose status summarizes the dirty owners: a NAT64 gateway lists the
// nodes of its networks and its floating IPs, and BGP announces the addresses that work.
func (p *projector) markDependents() {
	if len(p.dirty) == 0 {
		return
	}
	p.markUplinks()
	for o := range p.dirty {
		if o.kind == kindFloating {
			for site := range p.world.space(o.namespace).sites {
				p.dirty[site] = true
			}
		}
		if o.kind != kindNetwork {
			continue
		}
		if n := p.world.space(o.namespace).networks[o.name]; n != nil && n.router != nil {
			for _, s := range n.router.sites {
				p.dirty[s.owner] = true
			}
		}
	}
	for r := range p.world.view.Resources(kindBGP, "") {
		p.dirty[ownerOf(r)] = true
	}
}

// reload rebuilds the world and marks every owner. Reservations of addresses remain.
func (p *projector) reload() {
	w := newWorld(p.Store.View())
	w.usage, w.ledger = newUsage(), newLedger()
	if p.world != nil {
		w.ledger, w.published = p.world.ledger, p.world.published
		p.markAll() // those that no longer exist
	}
	for stored := range w.view.Ports("", "") {
		w.usage.replace(portOwner(stored), newPort(w.view, stored), func(owner) {})
	}
	for _, kind := range namespacedKinds {
		for _, r := range byAge(w.view.Resources(kind, "")) {
			if c := w.space(r.GetNamespace()).claims[ownerOf(r)]; c != nil {
				w.ledger.take(c.owner, c.stored...)
			}
		}
	}
	p.world = w
	p.markAll()
}

func (p *projector) markAll() {
	for _, s := range p.world.spaces {
		p.markKind(s, "")
	}
	for o := range p.world.usage.ports {
		p.dirty[o] = true
	}
	for members := range p.world.usage.sets {
		p.dirty[members.set] = true
	}
	for r := range p.world.view.Resources(kindBGP, "") { // also one that has been deleted since
		p.dirty[ownerOf(r)] = true
	}
	p.dirty[exceptionsOwner] = true
	p.markExternal()
}

func (p *projector) markExternal() {
	for r := range p.world.view.Resources(kindExternal, "") {
		p.dirty[ownerOf(r)] = true
	}
}

// markKind marks the resources of a kind in a namespace, or all of them.
func (p *projector) markKind(s *space, kind string) {
	for o := range s.resources {
		if kind == "" || o.kind == kind {
			p.dirty[o] = true
		}
	}
}

// applyResources marks every resource in the changed namespaces, and in those up to two peerings
// away: a router's subnets can decide between the other peers of its peer.
func (p *projector) applyResources(changed map[owner]bool) {
	w, reached, withPorts := p.world, map[string]bool{}, map[string]bool{}
	for o, spec := range changed {
		p.dirty[o], reached[o.namespace] = true, true
		if o.kind == kindVirtual || o.kind == kindFloating {
			p.dirty[owner{kindService, o.namespace, o.name}] = true // see serviceRules
		}
		if spec && (o.kind == kindNetwork || o.kind == kindMirror || o.kind == kindRouter) { // a machine's ACLs name its router's port
			withPorts[o.namespace] = true
		}
	}
	var previous []*space
	for namespace := range reached {
		if s := w.spaces[namespace]; s != nil {
			previous = append(previous, s)
			p.markKind(s, "") // the view may already lack a deleted resource whose notification a reload will replace
			delete(w.spaces, namespace)
		}
	}
	for range 2 {
		for namespace := range reached {
			previous = append(previous, w.space(namespace))
		}
		for _, s := range previous {
			for _, r := range s.routers {
				for _, peer := range r.peerOwners() {
					reached[peer.namespace] = true
				}
			}
		}
		previous = nil
	}
	for namespace := range reached {
		p.markKind(w.space(namespace), "")
	}
	for namespace := range withPorts {
		for stored := range w.view.Ports(namespace, "") {
			p.dirty[portOwner(stored)] = true
		}
	}
}

// applyService marks the virtual IP and the floating IPs that lead to a service.
func (p *projector) applyService(service owner) {
	s := p.world.space(service.namespace)
	if v := s.virtual[service.name]; v != nil {
		p.dirty[v.owner] = true
	}
	for _, f := range s.floating {
		if f.follows(tenantnet.ServiceTarget + service.name) {
			f.bound, p.dirty[f.owner] = nil, true
		}
	}
}

func (p *projector) applyPort(o owner, stored *berthv1.NetworkPort, sets map[string]bool) {
	w := p.world
	before, after := w.usage.ports[o], newPort(w.view, stored)
	if before != nil && after != nil && after.attach == nil { // its job was purged while it stops
		after.attach, after.primary, after.sets, after.allowed = before.attach, before.primary, before.sets, before.allowed
		after.confined = before.confined
	}
	p.dirty[o] = true
	w.usage.replace(o, after, func(changed owner) {
		if p.dirty[changed] = true; changed.kind != kindNetwork {
			sets[o.namespace] = true
		}
	})
	if stored == nil && before != nil {
		stored = before.NetworkPort
	}
	// A deleted reservation is unknown here, so it may have been any floating IP's target.
	s, instance := w.space(o.namespace), instanceOf(stored)
	for _, v := range s.virtual {
		if v.incomplete() { // the port may have taken or released an address
			p.dirty[v.owner] = true
		}
	}
	for _, changed := range []*port{before, after} { // only holders of their addresses are backends
		for i := 0; changed != nil && i < len(changed.sets); i++ {
			if changed.sets[i].kind == kindService {
				p.applyService(changed.sets[i])
			}
		}
	}
	if slices.ContainsFunc(s.floating, func(f *floatingIP) bool { return stored == nil || f.follows(instance) }) {
		for _, f := range s.floating {
			f.bound, p.dirty[f.owner] = nil, true
		}
	}
}
