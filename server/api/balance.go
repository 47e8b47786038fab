package api

import (
	"context"

	"github.com/berthd/berth/server/internal/fleet/rebalancer"
	"github.com/berthd/berth/server/internal/workload/recurring"
)

func (a *API) initBalance() {
	a.rebalancer = rebalancer.New(a.NodeOps(), a.logger)
	a.registry.MustRegister(a.rebalancer, recurring.Metrics{Store: a.store})
}

// RunRebalancing carries out the rebalancing policies until ctx is cancelled. Only the leader calls it.
func (a *API) RunRebalancing(ctx context.Context, loop rebalancer.Loop) { a.rebalancer.Run(ctx, loop) }
