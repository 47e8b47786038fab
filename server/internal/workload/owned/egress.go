package owned

import (
	"slices"

	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// enforceEgress sets enforce_egress in the job of a tenant's VM. A VM that is running without it gets it while it is
// stopped, so that an upgrade does not cut its connections. The other owned jobs run Berth's own programs.
func enforceEgress(view *state.View, r *berthv1.Resource, job *berthv1.Job) *berthv1.Job {
	if view.FeatureLevel() < securitykind.EgressPolicy.Since || !slices.ContainsFunc(job.GetGroups()[0].GetTasks(), (*berthv1.Task).HasNetworkStack) {
		return job
	}
	confined := securitykind.Confines(view.Resource, view.Namespace(r.GetNamespace()), r.GetByTenant())
	for a := range view.AllocRowsByJob(r.GetNamespace(), job.GetName()) {
		// The scheduler would replace an allocation whose node cannot enforce the policy.
		node, mode := view.Node(a.NodeID()), job.GetGroups()[0].NetworkMode()
		capable := node.GetFeatureLevel() >= securitykind.EgressPolicy.Since &&
			(mode == berthv1.NetworkTenant || node.GetAttributes()[berthv1.NetworkAttribute(berthv1.NetworkBridge)] == berthv1.NetworkReady)
		confined = confined && (a.Terminal() || a.PoweredOff() && capable)
	}
	return securitykind.NetworkRights{Confined: confined}.EnforceEgress(job, view.Job(r.GetNamespace(), job.GetName()))
}
