package agent

import (
	"context"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/traffic/peergateway"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hooks returns the allocation hooks that change the host, in setup order: volumes, network,
// devices, load balancers and their relays, peer gateways, and the merging of memory.
func (a *Agent) hooks() []hook.Hook {
	return []hook.Hook{a.volumes, a.network, a.devices.Manager, a.balancers, a.relays, &peergateway.Hook{Catalog: a.catalog, Node: a.node.Load, Log: a.log}, a.memory}
}

// withdraw takes an allocation out of the node's proxies and UDP relays.
func (a *Agent) withdraw(ctx context.Context, order *berthv1.DrainAllocRequest) error {
	if err := a.balancers.Withdraw(ctx, order); err != nil || order.GetInbound() {
		return err
	}
	return a.relays.Withdraw(ctx, order.GetAllocId())
}
