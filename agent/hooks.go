package agent

import (
	"github.com/berthd/berth/agent/internal/hook"
	"github.com/berthd/berth/agent/internal/traffic/peergateway"
	"github.com/berthd/berth/agent/internal/traffic/udp"
)

// hooks returns the allocation hooks that change the host, in setup order: volumes, network,
// devices, load balancers and their relays, peer gateways.
func (a *Agent) hooks() []hook.Hook {
	relays := &udp.Hook{Resources: a.resources, Catalog: a.catalog, Node: a.node.Load, Submit: a.telemetry.Submit}
	return []hook.Hook{a.volumes, a.network, a.devices.Manager, a.balancers, relays, &peergateway.Hook{Catalog: a.catalog, Node: a.node.Load, Log: a.log}}
}
