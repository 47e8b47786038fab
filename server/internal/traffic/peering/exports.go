package peering

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/traffic/peerroutes"
)

// exportController returns the controller that chooses each exported service's gateway, and tracks whether
// the service has a ready instance. Peers learn nothing else about its instances.
func (m *Manager) exportController() *controller.Controller[controller.Key] {
	kind, store := traffickind.ExportedService, m.cfg.Store
	c := controllers.ForKind[*berthv1.ExportedService]{Kind: kind, Name: kind.Name, Apply: m.applyExport}.Controller(m.cfg.Leader)
	c.Sources = append(c.Sources, controllers.FeedOf(store, kind.Name, []state.Table{state.TableServices, state.TableResources},
		func(c *state.Change, add func(controller.Key)) {
			if i, ok := cmp.Or(c.Item(), c.Before()).(*berthv1.ServiceInstance); ok {
				add(controller.Key{Namespace: i.GetNamespace(), Name: i.GetService()})
			} else if kindOf(c) == traffickind.PeerGateway.Name {
				for r := range store.View().Resources(kind.Name, "") {
					add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
				}
			}
		}))
	return c
}

func (m *Manager) applyExport(_ context.Context, r *berthv1.Resource, _ *berthv1.ExportedService, status *berthv1.ResourceStatus) (time.Duration, error) {
	view := m.cfg.Store.View()
	gateways := map[string]*berthv1.Resource{} // by network
	for g := range view.Resources(traffickind.PeerGateway.Name, "") {
		if network := traffickind.PeerGateway.Spec(g).GetNetwork(); g.GetDeleteTime() == nil && (network == "" || g.GetNamespace() == r.GetNamespace()) {
			gateways[network] = g
		}
	}
	details := traffickind.ExportStatus(r) // the gateway stays while the service has no ready instance
	details.DnsName, details.Available = peerroutes.DNSName(m.cfg.Region, r.GetNamespace(), r.GetName()), false
	status.Reason = fmt.Sprintf("service %q has no ready instance", r.GetName())
	for i := range view.ServiceInstances(r.GetNamespace(), r.GetName()) {
		gateway := gateways[i.GetNetwork()]
		for _, a := range i.GetAddresses() {
			gateway = cmp.Or(gateway, gateways[a.GetNetwork()])
		}
		switch {
		case !i.GetReady():
			continue
		case i.GetPort() == 0:
			status.Reason = fmt.Sprintf("service %q has no port; set port in its service block", r.GetName())
		case gateway == nil && i.GetNetwork() == "":
			status.Reason = "the nodes' network has no gateway; an operator creates one by applying peer_gateway \"main\" {}"
		case gateway == nil:
			status.Reason = fmt.Sprintf("network %q has no gateway to peers; apply a peer_gateway with network = %[1]q", i.GetNetwork())
		default:
			details.Gateway, details.Available, status.Reason = peerroutes.GatewayID(gateway), true, ""
			if traffickind.GatewayStatus(gateway).GetReadyReplicas() == 0 {
				status.Reason = "the gateway has no ready replica; see berth get peer_gateway"
			}
		}
		if details.GetAvailable() {
			break
		}
	}
	status.Ready, status.Details = status.GetReason() == "", resource.Encode(details)
	return 0, nil
}
