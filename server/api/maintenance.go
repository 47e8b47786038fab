package api

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/controllers"
	"github.com/berthd/berth/server/internal/fleet/maintenance"
)

// RunMaintenance runs the resources of the kind maintenance until ctx is cancelled. Only the leader calls it.
func (a *API) RunMaintenance(ctx context.Context) {
	maintenance.Run(ctx, maintenance.Config{
		Leader: controllers.Leader{Store: a.store, Propose: a.proposer.Propose, Log: a.logger}, Ops: a.NodeOps(), Raft: a.raft.Status,
		Admit: a.admitMaintenanceJob,
	})
}

// admitMaintenanceJob checks the stored job instead of its child, because owned jobs do not count
// against max_count and are exempt from image policies.
func (a *API) admitMaintenanceJob(ctx context.Context, parent *berthv1.Job) (*berthv1.Job, error) {
	sub := &submission{op: opLaunch, view: a.store.View(), job: parent}
	err := a.admit(ctx, sub)
	return sub.job, firstCause(err)
}
