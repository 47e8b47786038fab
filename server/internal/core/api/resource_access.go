package api

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
)

// resourceRequest is a request of ResourceService for one kind.
type resourceRequest interface {
	proto.Message
	GetKind() string
	GetNamespace() string
}

// locateResource returns the kind and the resource that a request names. For a list, the reference
// has no name, and its namespace may be rpc.AnyNamespace.
func locateResource(q resourceRequest) (resource.Definition, *berthv1.ResourceRef, error) {
	kind, err := resource.Find(q.GetKind())
	if err != nil {
		return nil, nil, err
	}
	if one, ok := q.(interface{ GetName() string }); ok {
		return kind, kind.About().Ref(rpc.NamespaceOf(q), one.GetName()), nil
	}
	ref := &berthv1.ResourceRef{Kind: q.GetKind(), Namespace: rpc.NamespaceOf(q)}
	if scope := kind.About().Scope; scope == resource.Cluster || scope == resource.PerNamespace && q.GetNamespace() == "" {
		ref.Namespace = rpc.AnyNamespace
	}
	return kind, ref, nil
}

// locateWritable is like locateResource, but refuses a kind that another service writes.
func locateWritable(q resourceRequest) (resource.Definition, *berthv1.ResourceRef, error) {
	kind, ref, err := locateResource(q)
	if err == nil && kind.About().ManagedBy != "" {
		err = problem.New(problem.Invalid, "kind", "resources of the kind %s cannot be changed directly", q.GetKind()).WithRemedy("use %s", kind.About().ManagedBy)
	}
	return kind, ref, err
}

// onResource requires the capability that the request's kind declares. A list of all namespaces is
// filtered instead.
func onResource(write bool) permit.Rule {
	return permit.Rule{Audit: write, Check: func(_ context.Context, caller permit.Call, req proto.Message) error {
		c := caller.(*call)
		kind, ref, err := locateResource(req.(resourceRequest))
		if err != nil {
			return err
		}
		needs, where := acl.Named(kind.About().Read), ""
		if write {
			needs = c.writeCapability(kind.About(), ref, req)
		}
		if kind.About().Scope != resource.Cluster {
			c.namespace, where = ref.GetNamespace(), fmt.Sprintf(" for namespace %q", ref.GetNamespace())
		}
		if !write && kind.About().SharedWith != "" && c.permissions.Missing(acl.Read) == 0 {
			return nil // the handler hides those that are not shared with the caller
		}
		_, list := req.(*berthv1.ListResourcesRequest)
		if c.permissions.Holds(needs, ref.GetNamespace()) || list && ref.GetNamespace() == rpc.AnyNamespace && c.permissions.Missing(needs) == 0 {
			if kind.About().SpansNamespaces {
				return c.Require(acl.Read, rpc.AnyNamespace, "")
			}
			return nil
		}
		return c.Denied("", needs, where)
	}}
}

// writeCapability returns the capability that the stored spec requires if the caller lacks it, and
// otherwise that of the new spec.
func (c *call) writeCapability(info *resource.Info, ref *berthv1.ResourceRef, req proto.Message) acl.Capability {
	stored := c.api.store.View().Resource(ref)
	needs := acl.Named(info.WriteFor(stored.GetSpec()))
	if set, ok := req.(*berthv1.SetResourceRequest); ok && (stored == nil || c.permissions.Holds(needs, ref.GetNamespace())) {
		return acl.Named(info.WriteFor(set.GetSpec()))
	}
	return needs
}

// onEachResource is like onResource for a request with several changes.
func onEachResource() permit.Rule {
	one := onResource(true)
	return permit.Rule{Audit: true, Check: func(ctx context.Context, c permit.Call, req proto.Message) error {
		for _, q := range resourceRequests(req) {
			if err := one.Check(ctx, c, q); err != nil {
				return err
			}
		}
		return nil
	}}
}

// resourceRequests returns the changes in a request that has several.
func resourceRequests(req proto.Message) (all []resourceRequest) {
	if q, ok := req.(interface {
		GetSets() []*berthv1.SetResourceRequest
	}); ok {
		for _, set := range q.GetSets() {
			all = append(all, set)
		}
	}
	if q, ok := req.(*berthv1.ChangeResourcesRequest); ok {
		for _, deletion := range q.GetDeletions() {
			all = append(all, deletion)
		}
	}
	return all
}

// addResources names those changes in an audit record's target.
func addResources(target map[string]string, req proto.Message) {
	const most = 100
	all := resourceRequests(req)
	for i, q := range all[:min(len(all), most)] {
		if _, ref, err := locateResource(q); err == nil {
			target[fmt.Sprint("resource.", i)] = fmt.Sprintf("%.200s", ref.Key())
		}
	}
}

// authorizeSpec checks the capabilities that the content of a spec requires.
func authorizeSpec(ctx context.Context, kind resource.Definition, ref *berthv1.ResourceRef, spec *structpb.Struct) error {
	for _, need := range kind.Requires(spec) {
		if c := acl.Named(need.Capability); kind.About().Scope == resource.Cluster {
			if !rpc.PermissionsOf(ctx).Holds(c, "") {
				return callFrom(ctx).Denied(need.Field, c, "")
			}
		} else if !rpc.PermissionsOf(ctx).Allows(c, ref.GetNamespace()) {
			return callFrom(ctx).Require(c, ref.GetNamespace(), need.Field)
		}
	}
	return nil
}

// mayRead reports whether the caller may see a resource, or a job that uses one.
func mayRead(p acl.Permissions, ref *berthv1.ResourceRef) bool {
	needs := acl.Read
	if kind := resource.Lookup(ref.GetKind()); kind != nil {
		needs = acl.Named(kind.About().Read)
		if kind.About().SharedWith != "" && p.Missing(acl.ClusterWrite) != 0 && !p.Allows(acl.Read, rpc.AnyNamespace) {
			return false // the spec names other tenants; see asShared
		}
		if kind.About().SpansNamespaces && !p.Allows(acl.Read, rpc.AnyNamespace) {
			return false
		}
	} else if ref.GetKind() != "job" {
		needs = acl.ClusterRead // a record without a declaration, which only servers write
	}
	return p.Holds(needs, ref.GetNamespace())
}
