package rpc

import (
	"context"
	"iter"

	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/resourcerules"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

// LimitsOf returns the limits that apply to the caller in a namespace, or nil.
func LimitsOf(ctx context.Context, view *state.View, namespace string) *berthv1.Limits {
	return projectpolicy.Of(view, namespace).Limits(IsTenant(ctx))
}

// IsTenant reports whether the caller lacks the capability cluster-write.
func IsTenant(ctx context.Context) bool { return PermissionsOf(ctx).Missing(acl.ClusterWrite) != 0 }

// CheckCount refuses one more object of a kind if its namespace has reached the limit.
func CheckCount[T any](ctx context.Context, view *state.View, kind, namespace string, existing iter.Seq[T]) error {
	return resourcerules.CheckCount(existing, securitykind.MaxCount(LimitsOf(ctx, view, namespace), kind), kind, namespace)
}

// LimitShare sets a namespace's default quota before the caller adds work to it.
func (b *Backend) LimitShare(ctx context.Context, namespace string) (err error) {
	if first := projectpolicy.Of(b.Store.View(), namespace).FirstShare(IsTenant(ctx)); first != nil {
		_, err = b.Propose(ctx, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_DefaultQuotaSet{DefaultQuotaSet: first} })
	}
	return err
}
