// Package dnszone is the leader's controller of the kind dns_zone. It sends each zone to the nodes
// that have a port on one of its networks, whose agents serve it. The leader runs it.
package dnszone

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/controller"
	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/controllers"
	"github.com/berthd/berth/server/state"
)

// Controller returns the controller for one term.
func Controller(l controllers.Leader) *controller.Controller[controller.Key] {
	c := controllers.ForKind[*berthv1.DNSZone]{
		Kind: resource.DNSZone, Name: "dns_zone",
		Apply: func(_ context.Context, r *berthv1.Resource, zone *berthv1.DNSZone, status *berthv1.ResourceStatus) (time.Duration, error) {
			status.NodeIds = nil
			view := l.Store.View()
			for _, network := range zone.GetNetworks() {
				for p := range view.Ports(r.GetNamespace(), network) {
					status.NodeIds = append(status.NodeIds, nodesOf(p)...)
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
			for r := range view.Resources(resource.DNSZone.Name, "") {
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
	if r, _ := c.Item().(*berthv1.Resource); r.GetKind() == resource.DNSZone.Name {
		add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
	}
	before, _ := c.Before().(*berthv1.NetworkPort)
	after, _ := c.Item().(*berthv1.NetworkPort)
	p := cmp.Or(after, before)
	if p == nil {
		return
	}
	for r := range view.ResourceUsers(resource.Network.Ref(p.GetNamespace(), p.GetGrant().GetNetwork())) {
		if r.GetKind() == resource.DNSZone.Name && !(containsAll(nodesOf(after), nodesOf(before)) && containsAll(r.GetStatus().GetNodeIds(), nodesOf(after))) {
			add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
		}
	}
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
