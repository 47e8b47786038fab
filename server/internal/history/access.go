package history

import (
	"context"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/recorder"
	"github.com/berthd/berth/server/internal/security/acl"
)

// reader is a caller, with the namespace that it has selected. Its current permissions apply to all records.
type reader struct {
	view        *state.View
	permissions acl.Permissions
	// namespace is empty for all.
	namespace string
}

func (s *Service) reader(ctx context.Context, namespace string) (reader, error) {
	r := reader{s.Store.View(), rpc.PermissionsOf(ctx), namespace}
	if namespace == "" || namespace == rpc.AnyNamespace {
		r.namespace = ""
		return r, nil
	}
	if r.permissions.In(namespace) == 0 {
		return r, rpc.CallerOf(ctx).Denied("namespace", acl.Read, " in that namespace")
	}
	if r.view.DeletedNamespace(namespace) != nil {
		return r, nil
	}
	_, err := rpc.FindNamespace(r.view, namespace) // a mistyped name must not look idle
	return r, err
}

// former reports whether a record of a revision belongs to a namespace that has been deleted. Namespaces from before
// feature level 4 have no ID.
func (r reader) former(namespace, id string, revision uint64) bool {
	if namespace == "" {
		return false
	}
	ns := r.view.Namespace(namespace)
	return ns == nil || ns.GetId() != id || revision < ns.GetCreateRevision()
}

// scope returns the namespace whose permissions apply to a record. Those of a deleted namespace need permissions
// in every namespace.
func (r reader) scope(namespace, id string, revision uint64) string {
	if namespace == "" || r.former(namespace, id, revision) {
		return rpc.AnyNamespace
	}
	return namespace
}

// seesEvent reports whether the caller could read the event's object.
func (r reader) seesEvent(e *berthv1.HistoryEvent, revision uint64) bool {
	p, scope := r.permissions, r.scope(e.GetNamespace(), e.GetNamespaceId(), revision)
	switch e.GetKind() {
	case recorder.KindToken, recorder.KindUser, recorder.KindPolicy, recorder.KindCluster:
		return p.Holds(acl.Admin, "")
	case recorder.KindVariable:
		return p.Allows(acl.SecretRead, scope)
	case recorder.KindNode, recorder.KindMachine:
		return p.Holds(acl.ClusterRead, "")
	}
	if kind := resource.Lookup(e.GetKind()); kind != nil && !p.Holds(acl.Named(kind.About().Read), scope) {
		return false
	}
	return p.Allows(acl.Read, scope) && (e.GetNamespace() != "" || p.Holds(acl.ClusterRead, ""))
}
