package northbound

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// gatewayCount is the usual number of a router's gateways. Every node that uses the router
	// monitors each of them with BFD.
	gatewayCount = 3
	topPriority  = 100
)

// nodesOn returns the nodes that are connected to a physical network.
func (w *world) nodesOn(physical string) []*berthv1.Node {
	nodes, ok := w.gateways[physical]
	if !ok {
		for node := range w.view.Nodes("") {
			if node.GetAttributes()[tenantnet.AttrPhysical+physical] != "" && node.GetStatus() != berthv1.Node_asleep {
				nodes = append(nodes, node)
			}
		}
		w.gateways[physical] = nodes
	}
	return nodes
}

// working reports whether a node can forward to physical networks, according to its last report.
func working(node *berthv1.Node, physical ...string) bool {
	attributes := node.GetAttributes()
	return attributes[tenantnet.AttrDatapath] != "" &&
		!slices.ContainsFunc(physical, func(name string) bool { return attributes[tenantnet.AttrPhysical+name] != "up" })
}

func silent(node *berthv1.Node) bool {
	return node.GetStatus() == berthv1.Node_down || node.GetStatus() == berthv1.Node_disconnected || node.GetStatus() == berthv1.Node_asleep
}

// gatewayState returns the properties of a node that the choice of gateways depends on.
func gatewayState(node *berthv1.Node) string {
	var links []string
	for key, value := range node.GetAttributes() {
		if strings.HasPrefix(key, tenantnet.AttrPhysical) {
			links = append(links, key+"="+value)
		}
	}
	if len(links) == 0 {
		return ""
	}
	slices.Sort(links)
	return fmt.Sprint(links, node.GetName(), working(node), silent(node), node.GetDrain() != nil)
}

// gatewaysOf returns the gateways of a router, the preferred one first.
//
// A hash spreads routers over the nodes. A move breaks a router's NAT connections, so neither a
// node that joins later nor a silent agent causes one. BFD detects the nodes that are really down.
// BFD needs no server, but a move after a lost outside link or a drain needs the leader.
func (w *world) gatewaysOf(r *router, physical ...string) (chosen []*berthv1.Node) {
	type candidate struct {
		node   *berthv1.Node
		tier   int
		joined uint64
		hash   [32]byte
	}
	var all []candidate
	for _, node := range w.nodesOn(physical[0]) {
		c := candidate{node: node, joined: max(node.GetCreateRevision(), r.resource.GetCreateRevision()), hash: w.hash(r.String(), node.GetId())}
		if !working(node, physical...) {
			c.tier = 2
		} else if node.GetDrain() != nil {
			c.tier = 1
		}
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.tier, b.tier), cmp.Compare(a.joined, b.joined), bytes.Compare(a.hash[:], b.hash[:]))
	})
	responsive := 0
	for i, c := range all {
		if responsive < gatewayCount && (i < gatewayCount || !silent(c.node)) {
			if chosen = append(chosen, c.node); !silent(c.node) {
				responsive++
			}
		}
	}
	return chosen
}

// GatewayNodes returns the IDs of the nodes that are the active or a standby gateway of a router.
func GatewayNodes(view *state.View) map[string]bool {
	w, ids := newWorld(view), map[string]bool{}
	add := func(r *router, physical ...string) {
		for _, node := range w.gatewaysOf(r, physical...) {
			ids[node.GetId()] = true
		}
	}
	for _, g := range w.gatewayGroups() {
		for _, r := range g.routers {
			add(r, g.physical...)
		}
	}
	for res := range view.Resources(kindExternal, "") {
		if e := w.external(res.GetName()); e != nil && slices.ContainsFunc(e.subnets, func(s tenantnet.Subnet) bool { return s.Via.IsValid() }) {
			add(&router{owner: ownerOf(res), resource: res}, e.spec.GetPhysical().GetName()) // see nextHops
		}
	}
	return ids
}

// gatewayChassis binds a router port to gateways that are connected to all the physical networks.
func (p *projection) gatewayChassis(r *router, port *row, physical ...string) {
	nodes := p.gatewaysOf(r, physical...)
	for i, node := range nodes {
		name := port.model.(*routerPort).Name + "." + node.GetId()
		p.add(name, &gatewayChassis{Name: name, Chassis: tenantnet.Chassis(node), Priority: topPriority - i}, port.ref)
	}
	if len(nodes) == 0 || !working(nodes[0], physical...) {
		p.noGateway(physical...)
	}
}

func (p *projection) noGateway(physical ...string) {
	p.notReady("no node has a working link to physical network %s; check the agents' configuration and links", strings.Join(physical, " and "))
}
