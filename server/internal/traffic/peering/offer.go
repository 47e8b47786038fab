package peering

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/traffic/peerroutes"
)

// offerInterval is how often the bundle and the servers' addresses are checked.
const offerInterval = 5 * time.Second

// offer is what the cluster offers to its peers. It is immutable.
type offer struct {
	trustDomain, bundle string
	// port is the number of the peering port, if that is open.
	port     string
	gateways []*berthv1.GatewayInfo
	exports  map[*berthv1.Resource]export
}

type export struct {
	spec    *berthv1.ExportedService
	service *berthv1.PeerService
}

// to returns the part of the offer that a peer may see.
func (o *offer) to(p peerroutes.Peer) (*berthv1.PeerInfo, map[string]*berthv1.PeerService) {
	info, services := &berthv1.PeerInfo{TrustDomain: o.trustDomain, Bundle: o.bundle}, map[string]*berthv1.PeerService{}
	for _, g := range o.gateways {
		if namespace, _, _ := strings.Cut(g.GetId(), "/"); !g.GetTenant() || p.Shares(namespace) {
			info.Gateways = append(info.Gateways, g)
		}
	}
	for _, e := range o.exports {
		if p.MayCall(e.service.GetNamespace(), e.spec) {
			services[e.service.Key()] = e.service
		}
	}
	return info, services
}

// newPublisher returns the controller that maintains the offer. The controller of peerings also triggers it.
func (t *term) newPublisher() *controller.Controller[struct{}] {
	return &controller.Controller[struct{}]{
		Name: "peering-offer", Log: t.cfg.Log, MaxBackoff: offerInterval, Reconcile: t.publish,
		Sources: []controller.Source[struct{}]{controllers.Feed[struct{}]{
			Store: t.cfg.Store, Tables: []state.Table{state.TableResources},
			All: func(_ *state.View, add func(struct{})) { add(struct{}{}) },
			Changed: func(c *state.Change, add func(struct{})) {
				if kind := kindOf(c); kind == traffickind.ExportedService.Name || kind == traffickind.PeerGateway.Name {
					add(struct{}{})
				}
			},
		}.Run},
	}
}

// kindOf returns the kind of a changed resource.
func kindOf(c *state.Change) string {
	r, _ := cmp.Or(c.Item(), c.Before()).(*berthv1.Resource)
	return r.GetKind()
}

func (t *term) publish(context.Context, struct{}) (again time.Duration, err error) {
	view := t.cfg.Store.View()
	o := &offer{trustDomain: view.ClusterID(), port: t.closeUnusedPort(), exports: map[*berthv1.Resource]export{}}
	t.mu.Lock()
	previous := cmp.Or(t.offer, &offer{})
	t.mu.Unlock()
	needed := false
	for r := range view.Resources(traffickind.Peering.Name, "") {
		if s := traffickind.PeeringStatus(r); listens(s) || s.GetDials() {
			needed = true
			break
		}
	}
	if needed {
		if o.bundle, err = t.cfg.Trust.Bundle(view); err != nil {
			return 0, err
		}
		o.fill(view, previous)
		again = offerInterval
	} else {
		o = nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.offer = o
	for _, p := range t.peers {
		if p.link != nil {
			wake.Signal(p.link.changed)
		}
	}
	return again, nil
}

func (o *offer) fill(view *state.View, previous *offer) {
	for r := range view.Resources(traffickind.PeerGateway.Name, "") {
		if r.GetDeleteTime() == nil {
			o.gateways = append(o.gateways, &berthv1.GatewayInfo{
				Id: peerroutes.GatewayID(r), Tenant: traffickind.PeerGateway.Spec(r).GetNetwork() != "", Endpoints: traffickind.GatewayStatus(r).GetEndpoints(),
			})
		}
	}
	for r := range view.Resources(traffickind.ExportedService.Name, "") {
		if e, ok := previous.exports[r]; ok {
			o.exports[r] = e
		} else if r.GetDeleteTime() == nil && r.GetStatus() != nil {
			spec, status := traffickind.ExportedService.Spec(r), traffickind.ExportStatus(r)
			o.exports[r] = export{spec, &berthv1.PeerService{
				Namespace: r.GetNamespace(), Name: r.GetName(), Protocol: spec.GetProtocol(), Failover: spec.GetFailover(),
				Gateway: status.GetGateway(), Available: status.GetAvailable(),
			}}
		}
	}
}

// currentHealth returns the cluster's health, which is computed at most every other ping.
func (t *term) currentHealth() *berthv1.ClusterHealth {
	t.mu.Lock()
	health, fresh := t.health, time.Since(t.healthAt) < 2*t.timing.ping
	t.mu.Unlock()
	if !fresh {
		health = t.cfg.Health()
		t.mu.Lock()
		t.health, t.healthAt = health, time.Now()
		t.mu.Unlock()
	}
	return health
}
