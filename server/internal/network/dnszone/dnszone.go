// Package dnszone is the leader's controller of the kind dns_zone. It sends each zone to the nodes
// that have a port on one of its networks, or answer there for a VPN or for machines. Their agents
// serve it. The leader runs it.
package dnszone

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// Controller returns the controller for one term.
func Controller(l controllers.Leader) *controller.Controller[controller.Key] {
	c := controllers.ForKind[*berthv1.DNSZone]{
		Kind: networkkind.DNSZone, Name: "dns_zone",
		Apply: func(_ context.Context, r *berthv1.Resource, zone *berthv1.DNSZone, status *berthv1.ResourceStatus) (time.Duration, error) {
			status.NodeIds = nil
			view := l.Store.View()
			for _, network := range zone.GetNetworks() {
				for p := range view.Ports(r.GetNamespace(), network) {
					status.NodeIds = append(status.NodeIds, nodesOf(p)...)
				}
				status.NodeIds = append(status.NodeIds, resolverNodes(view.Resource(networkkind.Network.Ref(r.GetNamespace(), network)), network)...)
				for vpn := range view.Resources(networkkind.VPN.Name, r.GetNamespace()) {
					status.NodeIds = append(status.NodeIds, resolverNodes(vpn, network)...)
				}
			}
			return 0, nil
		},
	}.Controller(l)
	// Following the ports, and not the networks' status, gets a zone to a node before OVN has
	// installed the port that its first client waits for.
	c.Sources = append(c.Sources, controllers.Feed[controller.Key]{
		Store: l.Store, Tables: []state.Table{state.TablePorts, state.TableResources},
		All: func(view *state.View, add func(controller.Key)) {
			for r := range view.Resources(networkkind.DNSZone.Name, "") {
				add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
			}
		},
		Changed: func(c *state.Change, add func(controller.Key)) { addAffected(l.Store.View(), c, add) },
	}.Run)
	return c
}

// addAffected adds the zones whose nodes a change may affect. A new port on a node that has the zone
// costs no scan. The status that it is compared with may be about to change, so a new status is
// checked once more.
func addAffected(view *state.View, c *state.Change, add func(controller.Key)) {
	if r, _ := c.Item().(*berthv1.Resource); r.GetKind() == networkkind.DNSZone.Name {
		add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
	}
	addForResolvers(view, c, add)
	before, _ := c.Before().(*berthv1.NetworkPort)
	after, _ := c.Item().(*berthv1.NetworkPort)
	p := cmp.Or(after, before)
	if p == nil {
		return
	}
	for r := range view.ResourceUsers(networkkind.Network.Ref(p.GetNamespace(), p.GetGrant().GetNetwork())) {
		if r.GetKind() == networkkind.DNSZone.Name && !(containsAll(nodesOf(after), nodesOf(before)) && containsAll(r.GetStatus().GetNodeIds(), nodesOf(after))) {
			add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
		}
	}
}

// addForResolvers adds the zones of the networks whose resolver for a VPN or for machines has moved.
func addForResolvers(view *state.View, c *state.Change, add func(controller.Key)) {
	before, _ := c.Before().(*berthv1.Resource)
	after, _ := c.Item().(*berthv1.Resource)
	changed := cmp.Or(after, before)
	if changed.GetKind() != networkkind.VPN.Name && changed.GetKind() != networkkind.Network.Name {
		return
	}
	moved := func(network string) bool {
		return !slices.Equal(resolverNodes(before, network), resolverNodes(after, network))
	}
	for r := range view.Resources(networkkind.DNSZone.Name, changed.GetNamespace()) {
		if slices.ContainsFunc(networkkind.DNSZone.Spec(r).GetNetworks(), moved) {
			add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
		}
	}
}

// resolverNodes returns the node, if any, on which the appliance of a vpn or network resource answers for a network.
func resolverNodes(r *berthv1.Resource, network string) []string {
	if r.GetKind() == networkkind.VPN.Name {
		a := resource.Details(r, &berthv1.VPNStatus{}).GetAppliance()
		if slices.ContainsFunc(a.GetResolvers(), func(s *berthv1.ApplianceResolver) bool { return s.GetNetwork() == network }) {
			return []string{a.GetNodeId()}
		}
	} else if r.GetName() == network {
		if id := resource.Details(r, &berthv1.TenantNetworkStatus{}).GetMachineDnsNodeId(); id != "" {
			return []string{id}
		}
	}
	return nil
}

func containsAll(set, ids []string) bool {
	return !slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(set, id) })
}

func nodesOf(p *berthv1.NetworkPort) (ids []string) {
	for _, h := range p.GetHolders() {
		ids = append(ids, h.GetNodeId())
	}
	return ids
}
