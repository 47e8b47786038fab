package agent

import (
	"github.com/berthd/berth/agent/internal/hook"
	"github.com/berthd/berth/agent/internal/traffic/peergateway"
)

// hooks returns the allocation hooks that change the host, in setup order: volumes, network,
// devices, load balancers, peer gateways.
func (a *Agent) hooks() []hook.Hook {
	return []hook.Hook{a.volumes, a.network, a.devices.Manager, a.balancers, &peergateway.Hook{Catalog: a.catalog, Node: a.node.Load, Log: a.log}}
}
