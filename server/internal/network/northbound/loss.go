package northbound

import (
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/fleet/failure"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// gatewayGroup holds the routers that need the same physical networks, and the nodes that can be their gateways.
type gatewayGroup struct {
	physical []string
	nodes    []string
	routers  []*router
}

// Losses finds the routers that would have no gateway. Any working node will do, because the leader chooses new
// gateways when the current ones are silent.
var Losses = feature.LossSource{Prepare: func(view *state.View) func(*feature.Loss) {
	groups := newWorld(view).gatewayGroups()
	return func(l *feature.Loss) {
		for _, g := range groups {
			if slices.ContainsFunc(g.nodes, l.Spares) || !slices.ContainsFunc(g.nodes, l.Includes) {
				continue
			}
			for _, r := range g.routers {
				l.Add(&berthv1.FailureImpact{
					Verdict: failure.Fails, Kind: r.kind, Namespace: r.namespace, Name: r.name, Cause: failure.Network,
					Summary: fmt.Sprintf("%s %s/%s loses its gateway", r.kind, r.namespace, r.name),
					Reason:  "no other node has a working link to physical network " + strings.Join(g.physical, " and "),
					Remedy:  "connect another node to that network",
				})
			}
		}
	}
}}

func (w *world) gatewayGroups() []*gatewayGroup {
	groups, seen := map[string]*gatewayGroup{}, map[*router]bool{}
	for res := range w.view.Resources(kindNetwork, "") {
		n := w.space(res.GetNamespace()).networks[res.GetName()]
		if n == nil || n.router == nil || seen[n.router] {
			continue
		}
		var physical []string
		switch {
		case n.router.gateway != nil:
			physical, seen[n.router] = n.router.physicalNetworks(), true
		case n.spec.GetPhysical() != nil:
			physical = []string{n.spec.GetPhysical().GetName()}
		default:
			continue
		}
		key := strings.Join(physical, ",")
		if groups[key] == nil {
			groups[key] = &gatewayGroup{physical: physical}
			for _, node := range w.nodesOn(physical[0]) {
				if working(node, physical...) {
					groups[key].nodes = append(groups[key].nodes, node.GetId())
				}
			}
		}
		groups[key].routers = append(groups[key].routers, n.router)
	}
	return sortedValues(groups)
}
