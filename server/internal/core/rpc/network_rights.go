package rpc

import (
	"context"

	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

// NetworkRightsOf returns how the caller's jobs may connect in a namespace.
func NetworkRightsOf(ctx context.Context, view *state.View, namespace string) securitykind.NetworkRights {
	tenant := PermissionsOf(ctx).Missing(acl.ClusterWrite) != 0
	return securitykind.NetworkRights{
		Limits: LimitsOf(ctx, view, namespace), Tenant: tenant, Confined: securitykind.Confines(view.Resource, view.Namespace(namespace), tenant),
		DefaultNetwork: projectpolicy.Of(view, namespace).Template().GetNetwork(),
	}
}
