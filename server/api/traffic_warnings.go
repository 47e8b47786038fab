package api

import (
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// trafficWarnings reports the groups whose canaries would wait for requests that no load balancer
// sends. A new job has no canaries, and may precede its load balancer.
func trafficWarnings(view *state.View, job *berthv1.Job) (warnings []string) {
	if view.Job(job.GetNamespace(), job.GetName()) == nil {
		return nil
	}
	for _, g := range job.GetGroups() {
		if g.GetUpdate().GetTraffic() == nil {
			continue
		}
		routed := false
		for r := range view.Resources(resource.LoadBalancer.Name, job.GetNamespace()) {
			names := resource.RoutedServices(resource.LoadBalancer.Spec(r))
			routed = routed || slices.ContainsFunc(g.GetServices(), func(s *berthv1.Service) bool { return slices.Contains(names, s.GetName()) })
		}
		if !routed {
			warnings = append(warnings, fmt.Sprintf("group %s: no load balancer routes to its services, so its canaries cannot pass the steps of update.traffic", g.GetName()))
		}
	}
	return warnings
}
