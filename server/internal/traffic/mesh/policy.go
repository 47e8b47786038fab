// Package mesh is the leader's controller of the kind service_policy. Sidecars get policies from
// dispatch, so the controller only reports whether a policy protects its service.
package mesh

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxListed bounds the groups in a status.
const maxListed = 20

// Controller returns the controller for one term.
func Controller(l controllers.Leader) *controller.Controller[controller.Key] {
	kind := traffickind.ServicePolicy
	c := controllers.ForKind[*berthv1.ServicePolicy]{
		Kind: kind, Name: kind.Name,
		Apply: func(_ context.Context, r *berthv1.Resource, policy *berthv1.ServicePolicy, status *berthv1.ResourceStatus) (time.Duration, error) {
			details, reason := describe(l.Store.View(), r, policy)
			status.Ready, status.Reason, status.Details = reason == "", reason, resource.Encode(details)
			return 0, nil
		},
	}.Controller(l)
	c.Sources = append(c.Sources, controllers.FeedOf(l.Store, kind.Name, []state.Table{state.TableJobs}, func(c *state.Change, add func(controller.Key)) {
		for _, item := range []any{c.Before(), c.Item()} {
			job, _ := item.(*berthv1.Job)
			for _, g := range job.GetGroups() {
				for _, s := range g.GetServices() {
					add(controller.Key{Namespace: job.GetNamespace(), Name: s.GetName()})
				}
			}
		}
	}))
	return c
}

// describe returns a policy's details, and why it does not have the effect that it specifies.
func describe(view *state.View, r *berthv1.Resource, policy *berthv1.ServicePolicy) (details *berthv1.ServicePolicyStatus, reason string) {
	details = &berthv1.ServicePolicyStatus{}
	needsHTTP := slices.ContainsFunc(policy.GetRules(), func(r *berthv1.ServiceRule) bool { return len(r.GetMethods())+len(r.GetPaths()) > 0 })
	for job := range view.Jobs(r.GetNamespace(), "") {
		for _, g := range job.GetGroups() {
			i := slices.IndexFunc(g.GetServices(), func(s *berthv1.Service) bool { return s.GetName() == r.GetName() })
			if i < 0 || job.GetStopped() || job.GetStatus() == berthv1.Job_dead {
				continue
			}
			name := job.GetName() + "." + g.GetName()
			if !slices.Contains(job.MeshServices(g), r.GetName()) {
				details.Unmeshed = append(details.Unmeshed, name)
				continue
			}
			if details.Meshed = append(details.Meshed, name); needsHTTP && servesTCP(view, job, g.GetServices()[i]) {
				reason = fmt.Sprintf(`allow blocks with methods or paths match nothing, because %s serves the protocol "tcp"`, name)
			}
		}
	}
	switch {
	case len(details.GetMeshed())+len(details.GetUnmeshed()) == 0:
		details.State = "no service"
	case traffickind.Permissive(policy):
		details.State = "permissive"
	case len(details.GetUnmeshed()) > 0:
		details.State = "not enforced"
		reason = cmp.Or(reason, fmt.Sprintf(`%s provides the service outside the mesh, and accepts every caller; add a mesh block to the group, or set mode = "permissive"`, details.GetUnmeshed()[0]))
	default:
		details.State = "enforced"
	}
	details.Meshed, details.Unmeshed = details.Meshed[:min(len(details.Meshed), maxListed)], details.Unmeshed[:min(len(details.Unmeshed), maxListed)]
	return details, reason
}

func servesTCP(view *state.View, job *berthv1.Job, s *berthv1.Service) bool {
	name, ok := strings.CutPrefix(job.GetOwner(), traffickind.LoadBalancer.Name+"/")
	if !ok {
		return s.GetProtocol() == "tcp"
	}
	lb := traffickind.LoadBalancer.Spec(view.Resource(traffickind.LoadBalancer.Ref(job.GetNamespace(), name)))
	return slices.ContainsFunc(lb.GetListeners(), func(l *berthv1.Listener) bool { return l.GetMeshService() == s.GetName() && l.GetProtocol() == "tcp" })
}
