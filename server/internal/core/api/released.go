package api

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
	"github.com/berthd/berth/server/internal/fleet/rebalancer"
)

// This file keeps the released methods whose work belongs to a feature.

// RunAutoscaler runs the leader loop "autoscaler" until ctx is cancelled. See LeaderLoops.
func (a *API) RunAutoscaler(ctx context.Context) { a.LeaderLoops()["autoscaler"](ctx) }

// RunBackups runs the leader loop "vm-backups" until ctx is cancelled. See LeaderLoops.
func (a *API) RunBackups(ctx context.Context) { a.LeaderLoops()["vm-backups"](ctx) }

// RunImagePolicies runs the leader loop "image-policies" until ctx is cancelled. See LeaderLoops.
func (a *API) RunImagePolicies(ctx context.Context) { a.LeaderLoops()["image-policies"](ctx) }

// RunImageRetention runs the leader loop "image-retention" until ctx is cancelled. See LeaderLoops.
func (a *API) RunImageRetention(ctx context.Context) { a.LeaderLoops()["image-retention"](ctx) }

// RunMachines runs the leader loop "machines" until ctx is cancelled. See LeaderLoops.
func (a *API) RunMachines(ctx context.Context) { a.LeaderLoops()["machines"](ctx) }

// RunMaintenance runs the leader loop "maintenance" until ctx is cancelled. See LeaderLoops.
func (a *API) RunMaintenance(ctx context.Context) { a.LeaderLoops()["maintenance"](ctx) }

// RunPrefetches runs the leader loop "prefetch" until ctx is cancelled. See LeaderLoops.
func (a *API) RunPrefetches(ctx context.Context) { a.LeaderLoops()["prefetch"](ctx) }

// RunRepairs runs the leader loop "repairs" until ctx is cancelled. See LeaderLoops.
func (a *API) RunRepairs(ctx context.Context) { a.LeaderLoops()["repairs"](ctx) }

// RunSidecars runs the leader loop "sidecars" until ctx is cancelled. See LeaderLoops.
func (a *API) RunSidecars(ctx context.Context) { a.LeaderLoops()["sidecars"](ctx) }

// RunVolumes runs the leader loop "volumes" until ctx is cancelled. See LeaderLoops.
func (a *API) RunVolumes(ctx context.Context) { a.LeaderLoops()["volumes"](ctx) }

// RunRebalancing runs the leader loop "rebalancing" with the given plan loop until ctx is cancelled.
func (a *API) RunRebalancing(ctx context.Context, loop rebalancer.Loop) {
	a.features.Fleet.Rebalancer.Run(ctx, loop)
}

// NodeOps returns the operations with which the leader's controllers act on nodes.
func (a *API) NodeOps() nodeops.Ops { return a.features.Fleet.Ops }

// AdmitScheduledRun applies image policies to the child job of a scheduled time.
func (a *API) AdmitScheduledRun(ctx context.Context, child *berthv1.Job) (*berthv1.Job, error) {
	return a.features.Image.AdmitScheduledRun(ctx, child)
}

// AdmitRevert applies image policies to the job version of an automatic revert. It never blocks, and
// returns nil, nil until the result is known.
func (a *API) AdmitRevert(reverted *berthv1.Job) (*berthv1.Job, error) {
	return a.features.Image.AdmitRevert(reverted)
}
