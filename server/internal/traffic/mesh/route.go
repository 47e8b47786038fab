package mesh

import (
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// AdmitRoute refuses a service_route that the callers' sidecars could not load.
func AdmitRoute(_ *state.View, r *berthv1.Resource, _ []*berthv1.ResourceRef) error {
	return haproxy.CheckConditions("routes", traffickind.ServiceRoute.Spec(r).GetRoutes())
}
