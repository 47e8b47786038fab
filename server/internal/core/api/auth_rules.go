package api

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/storage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// rule is the permission that a method needs.
type rule struct {
	public bool
	// peer, if set, is the only kind of principal that may call.
	peer identity.Kind
	// needs is the capability that the caller must have in the cluster or in at least one
	// namespace. Every server that handles or forwards the call checks it.
	needs acl.Capability
	// check authorizes the request's objects, on the server that executes it. It may be nil.
	check requestCheck
	// instead is a cluster capability that replaces needs and check.
	instead acl.Capability
	audit   bool
	// needsCredentials refuses anonymous calls in every mode.
	needsCredentials bool
	// notPermissive refuses anonymous calls unless access control is off.
	notPermissive bool
	// servers admits the other servers without needs.
	servers bool
	// scrapers accepts workload identities as well as tokens.
	scrapers bool
	// slurmJobs accepts the tokens of Slurm jobs as well.
	slurmJobs bool
	// logins admits a user's login without needs, and onlyLogins admits nothing else.
	logins, onlyLogins bool
	// enrolling admits a user who has yet to register a required second factor.
	enrolling bool
}

type requestCheck func(ctx context.Context, c *call, req proto.Message) error

func (r rule) audited() rule   { r.audit = true; return r }
func (r rule) unaudited() rule { r.audit = false; return r }

func (r rule) or(instead acl.Capability) rule { r.instead = instead; return r }

func (r rule) orServers() rule { r.servers = true; return r }

// strict refuses anonymous calls even in permissive mode. It is for methods that issue
// credentials, which would remain valid after the switch to enforce mode.
func (r rule) strict() rule { r.needsCredentials = true; return r }

// strictIfOn is like strict, for a method that clusters without access control also need.
func (r rule) strictIfOn() rule { r.notPermissive = true; return r }

func public() rule                        { return rule{public: true} }
func authenticated() rule                 { return rule{} }
func peerOnly(kind identity.Kind) rule    { return rule{peer: kind} }
func inCluster(needs acl.Capability) rule { return checked(needs, nil) }

func checked(needs acl.Capability, check requestCheck) rule {
	return rule{needs: needs, check: check, audit: needs&^(acl.Read|acl.Logs|acl.ClusterRead) != 0}
}

// forTenants is the rule of what a project's members need to know of the cluster, such as its images.
func forTenants() rule { return inCluster(acl.Read).or(acl.ClusterRead) }

// everywhere requires needs and read access to every namespace. It is for results that cannot be
// filtered.
func everywhere(needs acl.Capability) rule {
	return checked(needs, func(_ context.Context, c *call, _ proto.Message) error {
		return c.require(acl.Read, rpc.AnyNamespace, "")
	})
}

// inNamespace requires a capability in the namespace of the request, or of the object in the
// request.
func inNamespace(needs acl.Capability) rule {
	return checked(needs, func(_ context.Context, c *call, req proto.Message) error {
		return c.require(needs, cmp.Or(fieldOf(req, "namespace").get(), defaultNamespace), "")
	})
}

// creatingVolume is the rule of CreateVolume. Data without a record may have belonged to any namespace.
func creatingVolume() rule {
	one := inNamespace(acl.Storage)
	return checked(acl.Storage, func(ctx context.Context, c *call, req proto.Message) error {
		if fieldOf(req, "adopt").get() != "" {
			if err := c.require(acl.Storage, rpc.AnyNamespace, "adopt"); err != nil {
				return err
			}
		}
		return one.check(ctx, c, req)
	})
}

// onAllData is the rule of a method that hands over data whose namespace or cluster is gone.
func onAllData() rule {
	return checked(acl.ClusterWrite|acl.Storage, func(_ context.Context, c *call, _ proto.Message) error {
		return c.require(acl.Storage, rpc.AnyNamespace, "")
	})
}

// deletingVolume is the rule of DeleteVolume. An unowned volume does not belong to its namespace.
func deletingVolume() rule {
	return checked(acl.Storage, func(_ context.Context, c *call, req proto.Message) error {
		namespace := cmp.Or(fieldOf(req, "namespace").get(), defaultNamespace)
		if err := c.require(acl.Storage, namespace, ""); err != nil || volumerules.Unowned(c.api.store.View(), namespace, fieldOf(req, "name").get()) == nil {
			return err
		}
		return c.require(acl.Storage, rpc.AnyNamespace, "")
	})
}

// listing is like inNamespace, for lists and events. Namespace "*" selects all objects that the
// caller may see.
func listing(needs acl.Capability) rule {
	one := inNamespace(needs)
	return checked(needs, func(ctx context.Context, c *call, req proto.Message) error {
		if c.namespace = fieldOf(req, "namespace").get(); c.namespace == rpc.AnyNamespace {
			return nil
		}
		return one.check(ctx, c, req)
	})
}

// onNamespace requires a capability in the namespace that the request's name field specifies.
func onNamespace(needs acl.Capability) rule {
	return checked(needs, func(_ context.Context, c *call, req proto.Message) error {
		return c.require(needs, fieldOf(req, "name").get(), "")
	})
}

// onObject requires a capability in the namespace of the object that the request names by ID.
func onObject[T rpc.Namespaced](needs acl.Capability, k rpc.Resolver[T]) rule {
	return checked(needs, func(_ context.Context, c *call, req proto.Message) error {
		_, err := authorizeObject(c, k, req, needs)
		return err
	})
}

func onAlloc(needs acl.Capability) rule { return insideAlloc(needs, 0) }

// insideAlloc is like onAlloc, and also requires each capability in inherited that the
// allocation's group uses. For example, opening a shell in a privileged task requires the
// privileged capability.
func insideAlloc(needs, inherited acl.Capability) rule {
	return checked(needs, func(ctx context.Context, c *call, req proto.Message) error {
		alloc, err := c.authorizeAlloc(ctx, req, needs)
		if err == nil && inherited != 0 {
			err = c.authorizeRunAs(ctx, alloc, req)
		}
		if err != nil || c.permissions.Allows(inherited, alloc.GetNamespace()) {
			return err
		}
		job := rpc.JobOfAlloc(c.api.store.View(), alloc)
		group := job.GroupNamed(alloc.GetGroup())
		if group == nil || job.GetOwner() != "" && !job.OwnedByVM() { // other owned jobs receive secrets that their specs do not show
			return c.require(inherited, alloc.GetNamespace(), "")
		}
		return c.AuthorizeGroup(alloc.GetNamespace(), group, inherited)
	})
}

// onRetainedDisk authorizes access to a retained disk and to the allocation that it is restored
// to.
func onRetainedDisk() rule {
	return checked(acl.Storage, func(ctx context.Context, c *call, req proto.Message) error {
		id := fieldOf(req, "disk_id")
		disk, err := storage.FindRetained(c.api.store.View(), id.get())
		if err != nil {
			return err
		}
		if !c.permissions.Allows(acl.Read, disk.GetNamespace()) {
			c.concealed = true
			return storage.ErrNoRetainedDisk(id.get())
		}
		id.set(disk.GetId())
		if fieldOf(req, "alloc_id").get() != "" {
			if _, err := c.authorizeAlloc(ctx, req, acl.Storage); err != nil {
				return err
			}
		}
		return c.require(acl.Storage, cmp.Or(disk.GetNamespace(), rpc.AnyNamespace), "")
	})
}

// onBackup authorizes access to the allocation and to the VM whose backups are read. A request
// that names neither reads the backups of every namespace.
func onBackup(needs acl.Capability) rule {
	return checked(needs, func(ctx context.Context, c *call, req proto.Message) error {
		vmName := fieldOf(req, "machine").get()
		if fieldOf(req, "alloc_id").get() != "" {
			if _, err := c.authorizeAlloc(ctx, req, acl.Storage); err != nil || vmName == "" {
				return err
			}
		}
		namespace, _, _ := strings.Cut(vmName, "/")
		return c.require(acl.Storage, cmp.Or(namespace, rpc.AnyNamespace), "")
	})
}

// restoringVM is the rule of RestoreVM. Its handler refuses a backup of another namespace, or of no VM.
func restoringVM() rule {
	one, backup := inNamespace(acl.Submit|acl.Storage), onBackup(acl.Storage)
	return checked(one.needs, func(ctx context.Context, c *call, req proto.Message) error {
		if err := one.check(ctx, c, req); err != nil || fieldOf(req, "alloc_id").get()+fieldOf(req, "machine").get() == "" {
			return err
		}
		return backup.check(ctx, c, req)
	})
}

// stringField is a field of a request. The zero value is a missing field, which reads as empty.
type stringField struct {
	message protoreflect.Message
	field   protoreflect.FieldDescriptor
}

// fieldOf finds a string field in req or, failing that, in a message that req holds directly.
func fieldOf(req proto.Message, name protoreflect.Name) stringField {
	m := req.ProtoReflect()
	fields := m.Descriptor().Fields()
	if f := fields.ByName(name); f != nil {
		return stringField{m, f}
	}
	for i := range fields.Len() {
		if child := fields.Get(i); child.Message() != nil && child.Cardinality() != protoreflect.Repeated && m.Has(child) {
			if f := child.Message().Fields().ByName(name); f != nil {
				return stringField{m.Get(child).Message(), f}
			}
		}
	}
	return stringField{}
}

func (f stringField) get() string {
	if f.field == nil {
		return ""
	}
	return f.message.Get(f.field).String()
}

func (f stringField) set(value string) { f.message.Set(f.field, protoreflect.ValueOfString(value)) }

// prefetching is the rule of PrefetchImage. A prefetch fills the nodes' disks, and grants them the
// namespace's access to an image.
func prefetching() rule {
	submit := inNamespace(acl.Submit)
	return checked(acl.NodeWrite, submit.check)
}
