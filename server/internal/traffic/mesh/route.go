package mesh

import (
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// AdmitRoute refuses a service_route that the callers' sidecars could not load, or with a field that the agent of one
// could ignore.
func AdmitRoute(view *state.View, r *berthv1.Resource, _ []*berthv1.ResourceRef) error {
	spec := traffickind.ServiceRoute.Spec(r)
	if err := haproxy.CheckConditions("routes", spec.GetRoutes()); err != nil {
		return err
	}
	needed := berthv1.RequirementOf(spec)
	for node := range view.Nodes("") {
		if node.AgentFeatureLevel() < needed.Level && node.GetAttributes()[haproxy.Attribute] == "true" {
			return problem.New(problem.Unsupported, needed.Feature, "the agent of node %s is too old for this field", node.GetName()).
				WithRemedy("upgrade the agents of all nodes that have HAProxy, or remove the node if it is gone")
		}
	}
	return nil
}
