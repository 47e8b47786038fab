package people

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/people/directory"
	"github.com/berthd/berth/server/internal/security/people/password"
)

const (
	loginTTL = 8 * time.Hour
	// passwordCreator is Token.created_by of a login with a password.
	passwordCreator = "password"
)

// errChallenge aborts a login that lacks a second factor.
var errChallenge = errors.New("a second factor is needed")

// errWrongPassword does not reveal whether the user exists.
func errWrongPassword() error {
	return problem.New(problem.Unauthenticated, "", "wrong user name or password").WithRemedy("an administrator can reset a forgotten password")
}

// proof is the result of a correct password: a directory entry, or the local user and hash that it matched.
type proof struct {
	entry        *directory.Entry
	userID, hash string
}

// PasswordLogin implements UserService.
func (s *Service) PasswordLogin(ctx context.Context, q *berthv1.PasswordLoginRequest) (*berthv1.PasswordLoginResponse, error) {
	p, err := s.identify(ctx, q)
	if err != nil {
		return nil, err
	}
	resp := &berthv1.PasswordLoginResponse{DeviceKey: q.GetDeviceKey()}
	_, err = s.write(ctx, func(view *state.View) (*account, error) {
		a, err := s.proven(view, p)
		if err != nil {
			return nil, err
		}
		if len(a.GetSecondFactors()) > 0 && q.GetCode()+q.GetPasskey() == "" {
			if resp.Challenge, err = s.challenge(a, q.GetOrigin()); err != nil {
				return nil, err
			}
			return nil, errChallenge
		}
		if err := s.checkSecondFactor(a, q); err != nil {
			return nil, err
		}
		if !a.knowsDevice(resp.GetDeviceKey()) {
			resp.DeviceKey = a.newDeviceKey()
		}
		resp.Issued, err = a.logIn(ctx, passwordCreator, loginTTL)
		return a, err
	})
	switch {
	case errors.Is(err, errChallenge):
		return &berthv1.PasswordLoginResponse{Challenge: resp.GetChallenge()}, nil
	case err != nil:
		return nil, err
	}
	return resp, nil
}

// identify checks the name and password of a login.
func (s *Service) identify(ctx context.Context, q *berthv1.PasswordLoginRequest) (*proof, error) {
	name, err := canonicalName("username", q.GetUsername())
	if typed := strings.TrimSpace(q.GetUsername()); err != nil && s.config.Directory != nil && typed != "" && isText(typed) {
		name, err = strings.ToLower(typed), nil // a directory's names may have any characters
	}
	if err != nil {
		return nil, err
	}
	view, a := s.host.Store.View(), &account{}
	if user := view.UserNamed(name); user != nil {
		if a, err = s.load(view, user.GetId()); err != nil {
			return nil, err
		}
	}
	hasher, charges := s.strangersHasher, strangerCharges(name, rpc.SourceOf(ctx))
	if a.knowsDevice(q.GetDeviceKey()) {
		hasher, charges = s.hasher, knownCharges(a.GetId(), "device "+q.GetDeviceKey())
	}
	p, err := s.guess(ctx, a, directory.Query{Name: name}, q.GetPassword(), hasher, charges)
	if err == nil && p == nil {
		err = errWrongPassword()
	}
	return p, err
}

// guess checks a password within the limits, and returns nil if it is wrong. The account is empty if no
// user has the name. A local user hides the directory's user of the same name, unless a tenant chose that name.
func (s *Service) guess(ctx context.Context, a *account, q directory.Query, secret string, hasher *password.Hasher, charges []charge) (p *proof, err error) {
	if secret == "" || len(secret) > password.MaxBytes {
		return nil, problem.New(problem.Invalid, "password", "a password of 1 to %d bytes is required", password.MaxBytes)
	}
	refund, err := s.guesses.take(charges...)
	if err != nil {
		return nil, err
	}
	if a.GetSource() == berthv1.User_local || s.config.Directory == nil {
		ok, err := hasher.Verify(ctx, secret, a.secrets.GetPasswordHash())
		if ok || err != nil {
			refund()
		}
		if ok {
			return &proof{userID: a.GetId(), hash: a.secrets.GetPasswordHash()}, nil
		}
		if err != nil || s.config.Directory == nil || q.Name == "" || !Unverified(a.User) {
			return nil, err
		}
	}
	entry, err := s.config.Directory.Authenticate(ctx, q, secret)
	switch {
	case err != nil && a.GetSource() == berthv1.User_local: // the guess of the local password counts
		return nil, nil
	case err != nil:
		if ctx.Err() == nil { // a client that hangs up may have caused a bind
			refund()
		}
		return nil, s.unreachable(err)
	case entry == nil:
		return nil, nil
	}
	refund()
	return &proof{entry: entry}, nil
}

// proven returns the account of a proof, if it may log in.
func (s *Service) proven(view *state.View, p *proof) (a *account, err error) {
	if p.entry != nil {
		if a, err = s.external(view, berthv1.User_ldap, p.entry.ID); err == nil {
			a.follow(view, p.entry)
		}
	} else if a, err = s.load(view, p.userID); err == nil && a.secrets.GetPasswordHash() != p.hash {
		err = errWrongPassword() // it was changed while it was checked
	}
	if err != nil {
		return nil, err
	}
	return a, s.config.Rules.checkUser(a.User)
}
