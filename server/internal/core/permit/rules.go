package permit

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
)

// Public admits every caller, even without credentials.
func Public() Rule { return Rule{Public: true} }

// Authenticated admits every caller with valid credentials.
func Authenticated() Rule { return Rule{} }

// PeerOnly admits only the nodes or only the servers.
func PeerOnly(kind identity.Kind) Rule { return Rule{Peer: kind} }

// OwnAccount admits only logins, because a user's other tokens may be meant to allow little.
func OwnAccount() Rule { return Rule{Logins: true, OnlyLogins: true}.Audited().Strict() }

// Checked requires needs in the cluster or in some namespace, and then runs check. The calls are
// audited, unless needs only allows reading.
func Checked(needs acl.Capability, check Check) Rule {
	return Rule{Needs: needs, Check: check, Audit: needs&^(acl.Read|acl.Logs|acl.ClusterRead) != 0}
}

// InCluster is Checked without a check.
func InCluster(needs acl.Capability) Rule { return Checked(needs, nil) }

// ForTenants is the rule of what a project's members need to know of the cluster, such as its images.
func ForTenants() Rule { return InCluster(acl.Read).Or(acl.ClusterRead) }

// Everywhere requires needs and read access to every namespace. It is for results that cannot be
// filtered.
func Everywhere(needs acl.Capability) Rule {
	return Checked(needs, func(_ context.Context, c Call, _ proto.Message) error {
		return c.Require(acl.Read, rpc.AnyNamespace, "")
	})
}

// InNamespace requires a capability in the namespace of the request, or of the object in the
// request.
func InNamespace(needs acl.Capability) Rule {
	return Checked(needs, func(_ context.Context, c Call, req proto.Message) error {
		return c.Require(needs, NamespaceOf(req), "")
	})
}

// Listing is like InNamespace, for lists and events. Namespace "*" selects all objects that the
// caller may see.
func Listing(needs acl.Capability) Rule {
	return Checked(needs, func(_ context.Context, c Call, req proto.Message) error {
		namespace := NamespaceOf(req)
		if namespace == rpc.AnyNamespace {
			return c.Require(0, namespace, "") // only for the audit log
		}
		return c.Require(needs, namespace, "")
	})
}

// OnAlloc requires a capability in the namespace of the request's allocation.
func OnAlloc(needs acl.Capability) Rule { return InsideAlloc(needs, 0) }

// InsideAlloc is like OnAlloc, and also requires each capability in inherited that the
// allocation's group uses. For example, opening a shell in a privileged task requires the
// privileged capability.
func InsideAlloc(needs, inherited acl.Capability) Rule {
	return Checked(needs, func(ctx context.Context, c Call, req proto.Message) error {
		return c.AuthorizeInside(ctx, req, needs, inherited)
	})
}

// OnBackup authorizes access to the allocation and to the VM whose backups are read. A request
// that names neither reads the backups of every namespace.
func OnBackup(needs acl.Capability) Rule {
	return Checked(needs, func(ctx context.Context, c Call, req proto.Message) error {
		vmName := FieldOf(req, "machine").Get()
		if FieldOf(req, "alloc_id").Get() != "" {
			if _, err := c.AuthorizeAlloc(ctx, req, acl.Storage); err != nil || vmName == "" {
				return err
			}
		}
		namespace, _, _ := strings.Cut(vmName, "/")
		return c.Require(acl.Storage, cmp.Or(namespace, rpc.AnyNamespace), "")
	})
}
