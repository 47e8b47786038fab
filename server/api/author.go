package api

import (
	"context"
	"fmt"

	"github.com/berthd/berth/internal/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/rpc"
	"github.com/berthd/berth/server/internal/security/people"
)

// author returns the caller as the author of a change. It returns nil without a token, and while older
// servers, which would drop it, may be running.
func (a *API) author(ctx context.Context) *berthv1.Author {
	if a.store.FeatureLevel() < tenancy.Level {
		return nil
	}
	return authorOf(rpc.TokenOf(ctx), rpc.UserOf(ctx))
}

func authorOf(token *berthv1.Token, user *berthv1.User) *berthv1.Author {
	switch {
	case token == nil:
		return nil
	case user != nil:
		return &berthv1.Author{Id: people.AuthorID(token, user), Name: user.GetName()}
	}
	return &berthv1.Author{Id: people.AuthorID(token, nil), Name: fmt.Sprintf("%.130s", token.GetName())}
}
