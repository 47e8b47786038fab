package packs

import (
	"context"
	"slices"

	"github.com/berthd/berth/internal/pack"
	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// render renders a pack for the session's namespace.
func (s *session) render(ctx context.Context, p *pack.Pack, in pack.Input) (*pack.Rendered, error) {
	r, err := p.Render(in)
	if err == nil {
		leaveHostNetwork(r, s.cfg.Limits(ctx, s.namespace), resource.DefaultsOf(s.cfg.Store.View().Resource, s.namespace))
	}
	return r, err
}

// leaveHostNetwork moves a pack's groups from the mode "host" to the default network, if the limits refuse that
// mode. It leaves a pack alone whose VMs or workload identities depend on the nodes' network. limits and
// defaults may be nil.
func leaveHostNetwork(r *pack.Rendered, limits *berthv1.Limits, defaults *berthv1.WorkloadDefaults) {
	if defaults.GetNetwork() == "" || limits == nil || limits.HostNetwork == nil || limits.GetHostNetwork() {
		return
	}
	var groups []*berthv1.Group
	for _, doc := range r.Documents {
		job, _ := doc.Spec.(*berthv1.Job)
		for _, g := range job.GetGroups() {
			if slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return t.HasNetworkStack() || t.GetIdentity() != nil }) {
				return
			}
			if g.GetNetwork().GetMode() == berthv1.NetworkHost {
				groups = append(groups, g)
			}
		}
	}
	for _, g := range groups {
		static := slices.ContainsFunc(g.GetNetwork().GetPorts(), func(p *berthv1.Port) bool { return p.GetStatic() != 0 })
		if static && !slices.ContainsFunc(g.GetConstraints(), func(c *berthv1.Constraint) bool { return c.GetOperator() == "distinct_hosts" }) {
			g.Constraints = append(g.Constraints, &berthv1.Constraint{Operator: "distinct_hosts"}) // the port kept the members apart
		}
		resource.JoinDefaultNetwork(defaults, g)
	}
}
