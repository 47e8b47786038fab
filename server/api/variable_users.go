package api

import (
	"slices"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/workload/varuse"
	"github.com/berthd/berth/server/state"
)

// checkVariableUnused returns an error if a resource, or a job that may still start tasks, names a variable.
func checkVariableUnused(view *state.View, v *berthv1.Variable) error {
	for job := range view.Jobs(v.GetNamespace(), "") {
		if job.GetStopped() || job.GetStatus() == berthv1.Job_dead {
			continue
		}
		for _, g := range job.GetGroups() {
			if slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return slices.Contains(varuse.Of(t), v.GetName()) }) {
				return problem.New(problem.Conflict, "name", "variable %q is used by job %s", v.GetName(), job.GetName()).
					WithRemedy("stop or change the job first, or delete the variable anyway with %s %s", problem.Command("berth var delete"), v.GetName())
			}
		}
	}
	for r := range view.Resources(resource.LoadBalancer.Name, v.GetNamespace()) {
		if r.GetDeleteTime() == nil && slices.Contains(resource.TLSSecrets(resource.LoadBalancer.Spec(r)), v.GetName()) {
			return problem.New(problem.Conflict, "name", "variable %q is used by load balancer %s", v.GetName(), r.GetName()).
				WithRemedy("change the load balancer first, or delete the variable anyway with %s %s", problem.Command("berth var delete"), v.GetName())
		}
	}
	for _, r := range slices.Concat(slices.Collect(view.Resources(resource.VPN.Name, v.GetNamespace())), slices.Collect(view.Resources(resource.BGP.Name, ""))) {
		named := func(n *berthv1.VariableName) bool {
			return n.GetNamespace() == v.GetNamespace() && n.GetVariable() == v.GetName()
		}
		if r.GetDeleteTime() == nil && slices.ContainsFunc(resource.SiteVariables(r), named) {
			return problem.New(problem.Conflict, "name", "variable %q is used by %s %s", v.GetName(), r.GetKind(), r.GetName()).
				WithRemedy("change the %s first, or delete the variable anyway with %s %s", r.GetKind(), problem.Command("berth var delete"), v.GetName())
		}
	}
	return nil
}
