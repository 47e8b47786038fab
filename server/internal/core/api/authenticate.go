package api

import (
	"cmp"
	"context"
	"crypto/x509"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api/internal/gateway"
	"github.com/berthd/berth/server/internal/security/people"
)

// Metadata that describes the original caller.
const (
	// sourceKey is trusted only from a server and from the REST gateway.
	sourceKey = gateway.SourceKey
	// certificateKey is trusted only from a server.
	certificateKey = "berth-caller-certificate-bin"
	// checkedKey makes a leader whose mode is still off check the token of a forwarded call.
	checkedKey = "berth-checked"
)

func lastValue(ctx context.Context, key string) string {
	if values := metadata.ValueFromIncomingContext(ctx, key); len(values) > 0 {
		return values[len(values)-1]
	}
	return ""
}

// identifyPeer sets the call's source address and the principal that the connection authenticates.
// A forwarded call never inherits the identity of the server that forwards it.
func (c *call) identifyPeer(ctx context.Context) {
	p, ok := peer.FromContext(ctx)
	if info, isTLS := cmp.Or(p, &peer.Peer{}).AuthInfo.(credentials.TLSInfo); isTLS && len(info.State.VerifiedChains) > 0 {
		c.principal = identity.FromCertificate(info.State.VerifiedChains[0][0])
	}
	if c.principal.Kind == identity.Server && isForwarded(ctx) {
		c.principal, c.relayed = identity.Principal{}, true
		if cert, err := x509.ParseCertificate([]byte(lastValue(ctx, certificateKey))); err == nil {
			c.principal = identity.FromCertificate(cert)
		}
	}
	if c.mode == AuthOff && lastValue(ctx, checkedKey) != "" {
		c.mode = AuthPermissive
	}
	c.source = peerOf(ctx)
	if viaGateway := !ok || p.Addr == c.api.pipe.Addr(); viaGateway || c.relayed {
		hops := lastValue(ctx, sourceKey)
		c.source = strings.TrimSpace(hops[strings.LastIndexByte(hops, ',')+1:])
	}
}

// delegate describes the caller in the metadata of a forwarded call.
func (c *call) delegate(md metadata.MD) {
	md.Set(sourceKey, c.source)
	if c.mode != AuthOff {
		md.Set(checkedKey, "1")
	}
	if cert := c.principal.Certificate; cert != nil {
		md.Set(certificateKey, string(cert.Raw))
	}
}

// verifyPeer checks a certificate for revocation. Public methods treat a revoked peer as anonymous.
func (c *call) verifyPeer() error {
	if c.principal.Certificate == nil || c.api.auth.VerifyPeer == nil {
		return nil
	}
	err := c.api.auth.VerifyPeer(c.principal)
	if err != nil && c.rule.Public {
		c.principal, err = identity.Principal{}, nil
	}
	return err
}

// authenticate verifies the call's credentials. A token takes precedence over a certificate.
// Public methods ignore tokens, so that a user with an expired one can log in.
func (c *call) authenticate(ctx context.Context) error {
	header := lastValue(ctx, "authorization")
	if header == "" || c.rule.Public {
		return c.verifyPeer()
	}
	scheme, secret, _ := strings.Cut(header, " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return problem.New(problem.Unauthenticated, "", "malformed Authorization header").WithRemedy("send `Authorization: Bearer TOKEN`")
	}
	if secret = strings.TrimSpace(secret); c.rule.Scrapers && isJWT(secret) {
		return c.authenticateScraper(secret)
	}
	if allocID, ok := slurm.TokenAlloc(secret); ok && c.rule.SlurmJobs {
		return c.authenticateSlurmJob(allocID, secret)
	}
	token, err := c.api.findSecret(ctx, secret)
	if err != nil {
		return err
	}
	c.token, c.principal = token, identity.Principal{Kind: identity.Token, ID: token.GetId(), Name: token.GetName()}
	c.rights, err = c.api.resolve(token.GetId())
	c.permissions = c.rights.Permissions
	return err
}

// resolve returns what a token allows now.
func (a *API) resolve(tokenID string) (people.Rights, error) {
	view := a.store.View()
	token := view.Token(tokenID)
	if token == nil {
		return people.Rights{}, errUnknownToken()
	}
	// The user's error comes first, because it explains a revocation.
	rights, err := a.auth.rules.Resolve(view, token)
	if err = cmp.Or(err, checkActive(token)); err != nil {
		return people.Rights{User: rights.User}, err
	}
	return rights, nil
}

// findSecret returns the token that a secret belongs to.
func (a *API) findSecret(ctx context.Context, secret string) (*berthv1.Token, error) {
	id, err := identity.TokenID(secret)
	if err != nil {
		return nil, err
	}
	if a.store.View().Token(id) == nil {
		if err := a.awaitToken(ctx, secret); err != nil {
			return nil, err
		}
	}
	if token := a.store.View().Token(id); identity.Matches(token, secret) {
		return token, nil
	}
	return nil, errUnknownToken()
}

// awaitToken handles the two cases in which a valid token is not in this server's state: the token
// has not been imported yet, or this server has not applied the entry that created it.
func (a *API) awaitToken(ctx context.Context, secret string) error {
	if err := a.importPending(ctx, secret); err != nil {
		return err
	}
	return a.onLeader(ctx, isNotLeader, func() error { return nil }, func(ctx context.Context, conn *grpc.ClientConn) error {
		caller, err := berthv1.NewAuthServiceClient(conn).GetCaller(outgoing(ctx), &berthv1.GetCallerRequest{})
		if err != nil {
			return err
		}
		return a.catchUp(ctx, caller.GetToken().GetModifyRevision())
	})
}

// catchUp waits until this server has applied a revision.
func (a *API) catchUp(ctx context.Context, revision uint64) error {
	select {
	case <-a.store.Reached(revision):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(a.leaderWait):
		return problem.New(problem.Unavailable, "", "this server is behind the leader").WithRemedy("retry, or use another server")
	}
}

func errUnknownToken() error {
	return problem.New(problem.Unauthenticated, "", "unknown token: it belongs to another cluster, or was deleted after it expired or was revoked").
		WithRemedy("check the server address, or log in again")
}

func checkActive(t *berthv1.Token) error {
	cause := "expired"
	switch {
	case t.ActiveAt(time.Now()) && t.GetUnconfirmed():
		return problem.New(problem.Unauthenticated, "", "token %q is disabled since the cluster was restored from a snapshot", t.GetName()).
			WithRemedy("ask an administrator to run berth operator snapshot confirm token/%s", t.GetId())
	case t.ActiveAt(time.Now()):
		return nil
	case t.GetRevokeTime() != nil:
		cause = "was revoked"
	}
	cause += " at " + t.EndTime().Format(time.RFC3339)
	if deleted := t.GetDeletedNamespaces(); len(deleted) > 0 {
		cause += "; its namespace " + strings.Join(deleted, ", ") + " was deleted"
	}
	if t.GetLogin() {
		return problem.New(problem.Unauthenticated, "", "the login of user %q %s", t.GetName(), cause).WithRemedy("log in again")
	}
	return problem.New(problem.Unauthenticated, "", "token %q %s", t.GetName(), cause).
		WithRemedy("run `berth login`, or ask an administrator for a new token")
}
