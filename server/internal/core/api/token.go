package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/people"
)

const (
	defaultTokenTTL = 30 * 24 * time.Hour
	maxTokenName    = 256 // bytes
)

type authService struct {
	berthv1.UnimplementedAuthServiceServer
	a *API
}

func (s authService) change(ctx context.Context, change *berthv1.AccessChanged) error {
	_, err := s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_AccessChanged{AccessChanged: change} })
	return err
}

func withoutHash(t *berthv1.Token) *berthv1.Token {
	if t != nil {
		t = proto.CloneOf(t)
		t.SecretHash = nil
	}
	return t
}

func (s authService) GetCaller(ctx context.Context, _ *berthv1.GetCallerRequest) (*berthv1.Caller, error) {
	c := callFrom(ctx)
	return &berthv1.Caller{
		Kind: c.principal.Kind.String(), Id: c.principal.ID, Mode: string(c.mode),
		Token: c.effectiveToken(), Permissions: c.permissions.Policy(), User: c.User(), NeedsSecondFactor: c.rights.NeedsSecondFactor,
		Projects: c.rights.Projects(),
	}, nil
}

func (s authService) CreateToken(ctx context.Context, q *berthv1.CreateTokenRequest) (*berthv1.IssuedToken, error) {
	ttl := defaultTokenTTL
	if q.GetTtl() != nil {
		ttl = q.GetTtl().AsDuration()
	}
	c := callFrom(ctx)
	if err := c.authorizeToken(q); err != nil {
		return nil, err
	}
	origin := &berthv1.Token{CreatedBy: c.principal.String()}
	if !q.GetStandalone() {
		origin.UserId = c.User().GetId()
	}
	return s.issue(ctx, q, ttl, origin)
}

// authorizeToken refuses a token that is stronger than its user. Later losses of the user limit the
// token too; see people.Rules.Resolve.
func (c *call) authorizeToken(q *berthv1.CreateTokenRequest) error {
	switch limit := c.api.auth.RateLimit; {
	case c.isAdmin():
	case q.GetStandalone():
		return c.Denied("standalone", acl.Admin, "")
	case limit > 0 && q.GetRateLimit() > limit:
		return c.Denied("rate_limit", acl.Admin, fmt.Sprintf(" to exceed %d requests per second", limit))
	case !c.permissions.MayDelegate(acl.Compile(q.GetPolicies(), c.api.store.View().Policy)):
		return problem.New(problem.Denied, "policies", "permission denied: the token would allow more than user %q may do", c.User().GetName()).
			WithRemedy("limit a role to a namespace, as in developer:NAMESPACE; see `berth whoami`")
	}
	return nil
}

// issue stores a new token. origin holds its creator, user and deleted namespaces.
func (s authService) issue(ctx context.Context, q *berthv1.CreateTokenRequest, ttl time.Duration, origin *berthv1.Token) (*berthv1.IssuedToken, error) {
	if name := q.GetName(); name == "" || len(name) > maxTokenName || strings.ContainsFunc(name, unicode.IsControl) {
		return nil, problem.New(problem.Invalid, "name", "invalid token name").WithRemedy("use 1 to %d bytes of printable text", maxTokenName)
	}
	if err := acl.ValidateBindings(q.GetPolicies(), s.a.store.View().Policy); err != nil {
		return nil, err
	}
	token, secret, err := identity.NewToken(q.GetName(), q.GetPolicies(), ttl)
	if err != nil {
		return nil, err
	}
	token.RateLimit = q.GetRateLimit()
	proto.Merge(token, origin)
	callFrom(ctx).changed = token
	if err := s.change(ctx, &berthv1.AccessChanged{Change: &berthv1.AccessChanged_CreateToken{CreateToken: token}}); err != nil {
		return nil, err
	}
	return &berthv1.IssuedToken{Token: withoutHash(s.a.store.View().Token(token.GetId())), Secret: secret}, nil
}

func (s authService) ListTokens(ctx context.Context, q *berthv1.ListTokensRequest) (*berthv1.ListTokensResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.Token{})
	if err != nil {
		return nil, err
	}
	view, c := s.a.store.View(), callFrom(ctx)
	var owner *berthv1.User
	if q.GetUser() != "" {
		if own := c.User(); !c.isAdmin() && q.GetUser() != own.GetName() && q.GetUser() != own.GetId() {
			return nil, c.Denied("user", acl.Admin, "")
		}
		if owner, err = people.Find(view, q.GetUser()); err != nil {
			return nil, err
		}
	}
	page, next, err := p.Page(ctx, func(yield func(*berthv1.Token) bool) {
		for token := range rpc.WithPrefix(view.Tokens(p.Start()), p.Prefix, (*berthv1.Token).GetId, true) {
			if c.manages(token) && (owner == nil || token.GetUserId() == owner.GetId()) && !yield(withoutHash(token)) {
				return
			}
		}
	}, (*berthv1.Token).GetId)
	return &berthv1.ListTokensResponse{Tokens: page, NextPageToken: next}, err
}

// manages reports whether the caller may list and revoke a token.
func (c *call) manages(t *berthv1.Token) bool {
	return c.isAdmin() || t.GetId() == c.token.GetId() || c.token.GetLogin() && t.GetUserId() == c.token.GetUserId()
}

func (s authService) RevokeToken(ctx context.Context, q *berthv1.RevokeTokenRequest) (*berthv1.Token, error) {
	token, err := findToken(s.a.store.View(), q.GetTokenId(), callFrom(ctx).manages)
	if err != nil {
		return nil, err
	}
	callFrom(ctx).changed = token
	err = s.change(ctx, &berthv1.AccessChanged{Change: &berthv1.AccessChanged_RevokeToken{RevokeToken: token.GetId()}})
	return withoutHash(s.a.store.View().Token(token.GetId())), err
}

// findToken resolves an ID, an ID prefix or the name of an active token. Its errors do not quote
// the argument, which may be a secret passed by mistake.
func findToken(view *state.View, nameOrID string, among func(*berthv1.Token) bool) (*berthv1.Token, error) {
	if token := view.Token(nameOrID); token != nil && among(token) {
		return token, nil
	}
	found := slices.Collect(rpc.FilterSeq(view.Tokens(""), func(t *berthv1.Token) bool {
		return among(t) && (t.GetName() == nameOrID && t.ActiveAt(time.Now()) || len(nameOrID) >= rpc.MinPrefix && strings.HasPrefix(t.GetId(), nameOrID))
	}))
	switch len(found) {
	case 0:
		return nil, problem.New(problem.NotFound, "token_id", "no token has this ID or name").WithRemedy("see `berth token list`")
	case 1:
		return found[0], nil
	}
	return nil, problem.New(problem.Invalid, "token_id", "%d tokens match", len(found)).WithRemedy("use an ID from `berth token list`")
}

func (s authService) Logout(ctx context.Context, _ *berthv1.LogoutRequest) (*berthv1.Token, error) {
	token := callFrom(ctx).token
	if token == nil {
		return nil, problem.New(problem.Invalid, "", "the request has no token to revoke")
	}
	return s.RevokeToken(ctx, &berthv1.RevokeTokenRequest{TokenId: token.GetId()})
}

func (s authService) StartLogin(ctx context.Context, q *berthv1.StartLoginRequest) (*berthv1.StartLoginResponse, error) {
	url, err := s.a.auth.provider.AuthURL(ctx, q)
	return &berthv1.StartLoginResponse{Url: url}, err
}

func (s authService) Login(ctx context.Context, q *berthv1.LoginRequest) (*berthv1.IssuedToken, error) {
	user, err := s.a.auth.provider.Login(ctx, q)
	if err != nil && user.Subject == "" {
		return nil, err
	}
	issued, err := s.a.features.People.OIDCLogin(ctx, user, err)
	callFrom(ctx).changed = issued.GetToken()
	return issued, err
}
