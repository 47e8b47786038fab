package api

import (
	"context"

	"github.com/berthd/berth/server/internal/controllers"
	"github.com/berthd/berth/server/internal/maintain"
)

// RunMaintenance runs the resources of the kind maintenance until ctx is cancelled. Only the leader calls it.
func (a *API) RunMaintenance(ctx context.Context) {
	maintain.Run(ctx, maintain.Config{
		Leader: controllers.Leader{Store: a.store, Propose: a.proposer.Propose, Log: a.logger}, Ops: a.NodeOps(), Raft: a.raft.Status,
	})
}
