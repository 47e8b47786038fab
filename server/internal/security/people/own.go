package people

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/people/directory"
	"github.com/berthd/berth/server/internal/security/people/password"
)

// UpdateAccount implements UserService.
func (s *Service) UpdateAccount(ctx context.Context, q *berthv1.UpdateAccountRequest) (*berthv1.User, error) {
	return s.updateOwn(ctx, func(a *account) error {
		return a.set(s.host.Store.View(), &berthv1.UpdateUserRequest{DisplayName: q.DisplayName, SshKeys: q.GetSshKeys()})
	})
}

// confirm checks the caller's password, so that a stolen login cannot change the user's credentials.
func (s *Service) confirm(ctx context.Context, secret string) (*account, error) {
	a, err := s.load(s.host.Store.View(), rpc.UserOf(ctx).GetId())
	if err != nil {
		return nil, err
	}
	if a.GetSource() == berthv1.User_oidc {
		return nil, problem.New(problem.Conflict, "", "the OIDC provider manages the credentials of user %q", a.GetName()).WithRemedy("change them there")
	}
	charges := knownCharges(a.GetId(), "login "+rpc.TokenOf(ctx).GetId())
	p, err := s.guess(ctx, a, directory.Query{ID: a.GetExternalId()}, secret, s.hasher, charges)
	if err == nil && p == nil {
		err = problem.New(problem.Denied, "password", "the current password is wrong")
	}
	return a, err
}

// ChangePassword implements UserService.
func (s *Service) ChangePassword(ctx context.Context, q *berthv1.ChangePasswordRequest) (*berthv1.ChangePasswordResponse, error) {
	user := rpc.UserOf(ctx)
	if user.GetSource() != berthv1.User_local {
		return nil, (&account{User: user}).errExternal("password")
	}
	if err := password.Check("new_password", q.GetNewPassword(), user.GetName()); err != nil {
		return nil, err
	}
	if _, err := s.confirm(ctx, q.GetPassword()); err != nil {
		return nil, err
	}
	hash, err := s.hasher.Hash(ctx, q.GetNewPassword())
	if err != nil {
		return nil, err
	}
	resp := &berthv1.ChangePasswordResponse{}
	_, err = s.updateOwn(ctx, func(a *account) error {
		resp.DeviceKey = a.setPassword(hash)
		a.endOtherLogins(ctx)
		return nil
	})
	return resp, err
}
