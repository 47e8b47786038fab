package apply

import (
	"context"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type policies struct{ *client.Client }

func policyObject(p *berthv1.Policy) *Object {
	spec := &berthv1.PolicyManifest{Description: p.GetDescription(), Cluster: p.GetCluster()}
	for _, rule := range p.GetNamespaces() {
		spec.Rules = append(spec.Rules, &berthv1.PolicyRuleManifest{Namespace: rule.GetName(), Capabilities: rule.GetCapabilities()})
	}
	return ready(ID{Kind: "policy", Name: p.GetName()}, spec, p)
}

func (h policies) get(ctx context.Context, id ID) (*Object, error) {
	p, err := h.Auth.GetPolicy(ctx, &berthv1.GetPolicyRequest{Name: id.Name})
	return policyObject(p), err
}

// list omits the built-in roles.
func (h policies) list(ctx context.Context, _ string) (objects []*Object, _ error) {
	r, err := h.Auth.ListPolicies(ctx, &berthv1.ListPoliciesRequest{})
	if problem.Is(err, problem.Conflict) { // access control is off
		return nil, problem.New(problem.Unsupported, "", "%s", problem.From(err).Reason)
	}
	for _, p := range r.GetPolicies() {
		if !p.GetBuiltin() {
			objects = append(objects, policyObject(p))
		}
	}
	return objects, err
}

func (h policies) set(ctx context.Context, c *Change, dryRun bool) error {
	m := c.spec.(*berthv1.PolicyManifest)
	p := &berthv1.Policy{Name: c.Name, Description: m.GetDescription(), Cluster: m.GetCluster()}
	for _, rule := range m.GetRules() {
		p.Namespaces = append(p.Namespaces, &berthv1.NamespaceRule{Name: rule.GetNamespace(), Capabilities: rule.GetCapabilities()})
	}
	_, err := h.Auth.SetPolicy(ctx, &berthv1.SetPolicyRequest{Policy: p, DryRun: dryRun})
	return err
}

func (h policies) plan(ctx context.Context, c *Change, _ *Plan) error {
	c.compare()
	return h.set(ctx, c, true)
}

func (h policies) write(ctx context.Context, c *Change) error { return h.set(ctx, c, false) }

func (h policies) delete(ctx context.Context, o *Object) error {
	_, err := h.Auth.DeletePolicy(ctx, &berthv1.DeletePolicyRequest{Name: o.Name})
	return err
}
