package api

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/audit"
)

// importPeriod is how often the server directory is checked for admin tokens.
const importPeriod = 2 * time.Second

// watchAdminTokens imports the tokens of identity.IssueAdminToken until ctx is cancelled.
func (a *API) watchAdminTokens(ctx context.Context) {
	if a.auth.Dir == "" || a.auth.Mode == AuthOff {
		return
	}
	logged := ""
	for ctx.Err() == nil {
		err := identity.ImportAdminTokens(a.auth.Dir, func(t *berthv1.Token) error { return a.importToken(ctx, t) })
		if err != nil && ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			a.logger.Warn("cannot import an admin token yet; retrying", "error", err)
		}
		delay.Sleep(ctx, importPeriod)
	}
}

// importPending imports the pending admin token that matches secret, if any, without waiting for
// the next poll.
func (a *API) importPending(ctx context.Context, secret string) (err error) {
	// watchAdminTokens reports unreadable files.
	_ = identity.ImportAdminTokens(a.auth.Dir, func(t *berthv1.Token) error {
		if !identity.Matches(t, secret) {
			return errors.New("another token")
		}
		err = a.importToken(ctx, t)
		return err
	})
	return err
}

func (a *API) importToken(ctx context.Context, token *berthv1.Token) error {
	return a.onLeader(ctx, isNotLeader,
		func() error {
			_, err := authService{a: a}.ImportToken(ctx, token)
			return err
		},
		func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := berthv1.NewAuthServiceClient(conn).ImportToken(ctx, token)
			return err
		})
}

// ImportToken is idempotent, and does not reactivate a revoked token.
func (s authService) ImportToken(ctx context.Context, token *berthv1.Token) (*berthv1.Token, error) {
	if token.GetId() == "" || len(token.GetSecretHash()) == 0 {
		return nil, problem.New(problem.Invalid, "token", "the token has no ID or hash")
	}
	err := s.change(ctx, &berthv1.AccessChanged{Change: &berthv1.AccessChanged_CreateToken{CreateToken: token}})
	switch {
	case err == nil:
		s.a.auth.log.Write(audit.Record{Principal: "host", Method: "AuthService/ImportToken", Target: tokenTarget(token), Result: "ok"})
	case !problem.Is(err, problem.Exists):
		return nil, err
	}
	return withoutHash(token), nil
}
