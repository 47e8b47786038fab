package api

import (
	"context"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/rpc"
	"github.com/berthd/berth/server/internal/storage/backup"
	"github.com/berthd/berth/server/internal/traffic/balancer"
	"github.com/berthd/berth/server/state"
)

// kindHook is the part of a kind's admission that needs the caller's permissions or a server's
// packages, and so cannot be in its declaration. Each function may be nil.
type kindHook struct {
	// authorize checks a spec in addition to the kind's Needs. It may modify the spec.
	authorize func(ctx context.Context, a *API, ref *berthv1.ResourceRef, set *berthv1.ResourceSpecSet) error
	// admit checks a changed resource. The planned resources count as existing.
	admit func(view *state.View, r *berthv1.Resource, planned []*berthv1.ResourceRef) error
}

var kindHooks = map[string]kindHook{
	resource.ApplySet.Name: {authorize: func(ctx context.Context, a *API, ref *berthv1.ResourceRef, set *berthv1.ResourceSpecSet) error {
		set.Spec = deletableMembers(rpc.PermissionsOf(ctx), set.GetSpec(), a.store.View().Resource(ref))
		return nil
	}},
	resource.BackupTarget.Name: {admit: backup.AdmitTarget},
	resource.ClusterBackup.Name: {authorize: func(ctx context.Context, a *API, _ *berthv1.ResourceRef, set *berthv1.ResourceSpecSet) error {
		return a.checkClusterBackup(ctx, set)
	}},
	resource.LoadBalancer.Name: {admit: balancer.Admit},
	resource.Sidecar.Name: {authorize: func(ctx context.Context, _ *API, _ *berthv1.ResourceRef, set *berthv1.ResourceSpecSet) error {
		return authorizeSidecar(ctx, resource.Sidecar.Spec(&berthv1.Resource{Spec: set.GetSpec()}))
	}},
}
