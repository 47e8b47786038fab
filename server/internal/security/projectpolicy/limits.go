package projectpolicy

import (
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func clusterLimitsRef() *berthv1.ResourceRef {
	return securitykind.DefaultLimits.Ref("", securitykind.DefaultLimits.FixedName)
}

// HasClusterLimits reports whether the cluster has limits that complete those of its namespaces.
func HasClusterLimits(view *state.View) bool { return view.Resource(clusterLimitsRef()) != nil }

// InitialClusterLimits returns the write that gives a secured cluster its first limits.
func InitialClusterLimits() *berthv1.ResourceChanged {
	set := &berthv1.ResourceSpecSet{Spec: resource.Encode(securitykind.DefaultLimits.Example)}
	return &berthv1.ResourceChanged{Ref: clusterLimitsRef(), Change: &berthv1.ResourceChanged_Set{Set: set}}
}
