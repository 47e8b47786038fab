package api

import (
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/acl"
)

// sharedWith reports whether a resource of the cluster is open to a namespace that the caller can read.
func sharedWith(p acl.Permissions, r *berthv1.Resource) bool {
	kind := resource.Lookup(r.GetKind())
	if kind == nil || kind.About().SharedWith == "" {
		return false
	}
	names := r.GetSpec().GetFields()[kind.About().SharedWith].GetListValue().GetValues()
	return len(names) == 0 && p.Missing(acl.Read) == 0 ||
		slices.ContainsFunc(names, func(v *structpb.Value) bool { return p.Allows(acl.Read, v.GetStringValue()) })
}

// asShared returns a resource as the caller may see it, or nil. A tenant sees a shared resource
// without the other namespaces.
func asShared(p acl.Permissions, kind resource.Definition, r *berthv1.Resource) *berthv1.Resource {
	field := kind.About().SharedWith
	switch {
	case r == nil || field == "" || mayRead(p, r.Ref()):
		return r
	case !sharedWith(p, r):
		return nil
	}
	r = proto.CloneOf(r)
	if list := r.GetSpec().GetFields()[field].GetListValue(); list != nil {
		list.Values = slices.DeleteFunc(list.Values, func(v *structpb.Value) bool { return !p.Allows(acl.Read, v.GetStringValue()) })
	}
	if r.Status != nil && p.Missing(acl.ClusterRead) != 0 {
		r.Status.Details, r.Status.NodeIds = nil, nil
	}
	return r
}

// allAsShared applies asShared to a list.
func allAsShared(p acl.Permissions, kind resource.Definition, all iter.Seq[*berthv1.Resource]) iter.Seq[*berthv1.Resource] {
	return func(yield func(*berthv1.Resource) bool) {
		for r := range all {
			if r = asShared(p, kind, r); r != nil && !yield(r) {
				return
			}
		}
	}
}
