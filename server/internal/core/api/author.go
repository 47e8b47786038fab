package api

import (
	"context"

	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/people"
)

// author returns the caller as the author of a change. It returns nil without a token, and while older
// servers, which would drop it, may be running.
func (a *API) author(ctx context.Context) *berthv1.Author {
	if a.store.FeatureLevel() < tenancy.Level {
		return nil
	}
	return people.Author(rpc.TokenOf(ctx), rpc.UserOf(ctx))
}
