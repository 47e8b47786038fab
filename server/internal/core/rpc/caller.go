package rpc

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/acl"
)

// Caller is the access control state of a call.
type Caller interface {
	Permissions() acl.Permissions
	// Token returns the call's token, or nil.
	Token() *berthv1.Token
	// User returns the user that the token belongs to, or nil.
	User() *berthv1.User
	// Source returns the client's address.
	Source() string
	// Visible reports whether an item may appear in a list.
	Visible(item proto.Message) bool
	// Redacted returns an item without its references to namespaces that the caller cannot read.
	Redacted(item proto.Message) proto.Message
	// AuthorizeGroup requires the capabilities in mask that submitting a group needs.
	AuthorizeGroup(namespace string, group *berthv1.Group, mask acl.Capability) error
	// Denied returns the error for missing capabilities. where is appended to its reason.
	Denied(field string, missing acl.Capability, where string) error
}

type callerKey struct{}

// WithCaller returns the context for the handler of a call.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller of a handler's context, or nil outside a call.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

// PermissionsOf returns the caller's permissions. Outside a call, it returns all permissions.
func PermissionsOf(ctx context.Context) acl.Permissions {
	if c := CallerOf(ctx); c != nil {
		return c.Permissions()
	}
	return acl.All()
}

// TokenOf returns the caller's token, or nil.
func TokenOf(ctx context.Context) *berthv1.Token {
	if c := CallerOf(ctx); c != nil {
		return c.Token()
	}
	return nil
}

// UserOf returns the user that the caller's token belongs to, or nil. It says nothing about the
// caller's permissions, because a token may allow less than its user may do.
func UserOf(ctx context.Context) *berthv1.User {
	if c := CallerOf(ctx); c != nil {
		return c.User()
	}
	return nil
}

// SourceOf returns the client's address, or "" outside a call.
func SourceOf(ctx context.Context) string {
	if c := CallerOf(ctx); c != nil {
		return c.Source()
	}
	return ""
}

// Hidden replaces a name from a namespace that the caller cannot read.
const Hidden = "(hidden)"

// HideNames replaces each "namespace" or "namespace/..." that the caller cannot read.
func HideNames(p acl.Permissions, names ...string) []string {
	for i, name := range names {
		if namespace, _, _ := strings.Cut(name, "/"); !p.Allows(acl.Read, namespace) {
			names[i] = Hidden
		}
	}
	return slices.Compact(names)
}
