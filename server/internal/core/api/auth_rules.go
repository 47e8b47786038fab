package api

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// onNamespace requires a capability in the namespace that the request's name field specifies.
func onNamespace(needs acl.Capability) permit.Rule {
	return permit.Checked(needs, func(_ context.Context, c permit.Call, req proto.Message) error {
		return c.Require(needs, permit.FieldOf(req, "name").Get(), "")
	})
}

// onObject requires a capability in the namespace of the object that the request names by ID.
func onObject[T rpc.Namespaced](needs acl.Capability, k rpc.Resolver[T]) permit.Rule {
	return permit.Checked(needs, func(_ context.Context, c permit.Call, req proto.Message) error {
		_, err := authorizeObject(c.(*call), k, req, needs)
		return err
	})
}

// View implements permit.Call.
func (c *call) View() *state.View { return c.api.store.View() }

// Conceal implements permit.Call.
func (c *call) Conceal() { c.concealed = true }

// AuthorizeInside implements permit.Call.
func (c *call) AuthorizeInside(ctx context.Context, req proto.Message, needs, inherited acl.Capability) error {
	alloc, err := c.AuthorizeAlloc(ctx, req, needs)
	if err == nil && inherited != 0 {
		err = c.authorizeRunAs(ctx, alloc, req)
	}
	if err != nil || c.permissions.Allows(inherited, alloc.GetNamespace()) {
		return err
	}
	job := rpc.JobOfAlloc(c.View(), alloc)
	group := job.GroupNamed(alloc.GetGroup())
	if group == nil || job.GetOwner() != "" && !job.OwnedByVM() { // other owned jobs receive secrets that their specs do not show
		return c.Require(inherited, alloc.GetNamespace(), "")
	}
	return c.AuthorizeGroup(alloc.GetNamespace(), group, inherited)
}
