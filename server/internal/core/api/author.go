package api

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/people"
)

// author returns the caller as the author of a change. It returns nil without a token.
func (a *API) author(ctx context.Context) *berthv1.Author {
	return people.Author(rpc.TokenOf(ctx), rpc.UserOf(ctx))
}
