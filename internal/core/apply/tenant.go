package apply

import (
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ExportAll is like Export for the objects of every kind. A tenant's export omits those that the tenant
// may only read, so that the same token can apply it.
func (c *Cluster) ExportAll(ctx context.Context, objects []*Object) (*Export, error) {
	caller, err := c.api.Auth.GetCaller(ctx, &berthv1.GetCallerRequest{})
	if err != nil {
		return nil, err
	}
	var omitted []string
	if p := caller.GetPermissions(); isTenant(p) {
		objects = slices.DeleteFunc(slices.Clone(objects), func(o *Object) bool {
			needs := resource.WriteCapability(o.Kind)
			if r, ok := o.Stored.(*berthv1.Resource); ok && resource.Lookup(o.Kind) != nil {
				needs = resource.Lookup(o.Kind).About().WriteFor(r.GetSpec())
			}
			readOnly := !holds(p, needs, o.Namespace)
			if readOnly && !slices.Contains(omitted, o.Kind) {
				omitted = append(omitted, o.Kind)
			}
			return readOnly
		})
	}
	e, err := c.Export(ctx, objects, false)
	if err == nil && len(omitted) > 0 {
		e.Notes = append(e.Notes, "Omitted the objects that you may not write, of the kinds "+strings.Join(omitted, ", ")+".")
	}
	return e, err
}

// isTenant reports whether a caller may write in some namespace, but is not an operator. A caller that
// only reads applies nothing, and exports on behalf of others.
func isTenant(p *berthv1.Policy) bool {
	return !slices.Contains(p.GetCluster(), "cluster-write") && slices.ContainsFunc(p.GetNamespaces(), func(rule *berthv1.NamespaceRule) bool {
		return slices.ContainsFunc([]string{"submit", "network", "storage", "secret-write"}, func(c string) bool { return slices.Contains(rule.GetCapabilities(), c) })
	})
}

// holds reports whether a caller has a capability in the cluster, or in a namespace that may be empty.
func holds(p *berthv1.Policy, capability, namespace string) bool {
	return slices.Contains(p.GetCluster(), capability) || slices.ContainsFunc(p.GetNamespaces(), func(rule *berthv1.NamespaceRule) bool {
		prefix, wildcard := strings.CutSuffix(rule.GetName(), "*")
		return (prefix == namespace || wildcard && strings.HasPrefix(namespace, prefix)) && slices.Contains(rule.GetCapabilities(), capability)
	})
}

// repeatsSetting reports whether a file declares a resource or an object of the cluster exactly as it is.
// That needs only the permission to read it.
func (c *Change) repeatsSetting() bool {
	return c.mayBeExported && c.Live != nil && (c.Namespace == "" || resource.Lookup(c.Kind) != nil) && len(jobspec.DiffMessages(c.Live.Spec, c.spec)) == 0
}
