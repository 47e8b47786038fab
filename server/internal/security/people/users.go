package people

import (
	"cmp"
	"context"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/rpc"
	"github.com/berthd/berth/server/internal/security/people/directory"
	"github.com/berthd/berth/server/state"
)

// CreateUser implements UserService.
func (s *Service) CreateUser(ctx context.Context, q *berthv1.CreateUserRequest) (*berthv1.InvitedUser, error) {
	name, err := canonicalName("name", q.GetName())
	if err != nil {
		return nil, err
	}
	var entry *directory.Entry
	if s.config.Directory != nil && !q.GetLocal() {
		if entry, err = s.config.Directory.Find(ctx, directory.Query{Name: name}); err != nil {
			return nil, s.unreachable(err)
		}
	}
	fields := &berthv1.UpdateUserRequest{Policies: &berthv1.UserValues{Values: q.GetPolicies()}, Unix: q.GetUnix()}
	if q.GetDisplayName() != "" {
		fields.DisplayName = &q.DisplayName
	}
	if len(q.GetGroups()) > 0 {
		fields.Groups = &berthv1.UserValues{Values: q.GetGroups()}
	}
	result := &berthv1.InvitedUser{}
	result.User, err = s.write(ctx, func(view *state.View) (*account, error) {
		a := newAccount(name, berthv1.User_local)
		if entry == nil {
			result.Invitation = a.invite(s.consoleURL())
		} else {
			a.Source = berthv1.User_ldap
			a.follow(view, entry)
		}
		if existing := cmp.Or(view.UserNamed(name), view.ExternalUser(a.GetSource(), a.GetExternalId())); existing != nil {
			return nil, problem.New(problem.Exists, "name", "user %q already exists", existing.GetName()).WithRemedy("see `berth user status %s`", existing.GetName())
		}
		a.CreatedBy = cmp.Or(rpc.UserOf(ctx).GetName(), rpc.TokenOf(ctx).GetName())
		return a, a.set(view, fields)
	})
	if err != nil {
		return nil, err
	}
	return result, nil
}

// FindOrInvite returns the user with a name, adding the directory's user if necessary. Otherwise it
// creates a local user without permissions, and an invitation. It checks no permission.
func (s *Service) FindOrInvite(ctx context.Context, name string) (*berthv1.InvitedUser, error) {
	if user := s.host.Store.View().UserNamed(strings.ToLower(name)); user != nil {
		return &berthv1.InvitedUser{User: user}, nil
	}
	return s.CreateUser(ctx, &berthv1.CreateUserRequest{Name: name})
}

// ListUsers implements UserService.
func (s *Service) ListUsers(ctx context.Context, q *berthv1.ListUsersRequest) (*berthv1.ListUsersResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.User{})
	if err != nil {
		return nil, err
	}
	name := (*berthv1.User).GetName
	page, next, err := p.Page(ctx, rpc.WithPrefix(s.host.Store.View().Users(p.Start()), p.Prefix, name, true), name)
	return &berthv1.ListUsersResponse{Users: page, NextPageToken: next}, err
}

// GetUser implements UserService.
func (s *Service) GetUser(_ context.Context, q *berthv1.GetUserRequest) (*berthv1.User, error) {
	return Find(s.host.Store.View(), q.GetName())
}

// UpdateUser implements UserService.
func (s *Service) UpdateUser(ctx context.Context, q *berthv1.UpdateUserRequest) (*berthv1.User, error) {
	return s.update(ctx, q.GetName(), func(a *account) error {
		if q.Disabled != nil {
			a.Disabled = q.GetDisabled()
		}
		if q.GetDisabled() {
			if err := a.refuseSelf(ctx, "disable"); err != nil {
				return err
			}
			a.change.Revoke = berthv1.UserChanged_all
			a.closeInvitation()
		}
		return a.set(s.host.Store.View(), q)
	})
}

// ResetUser implements UserService.
func (s *Service) ResetUser(ctx context.Context, q *berthv1.ResetUserRequest) (*berthv1.InvitedUser, error) {
	var invitation *berthv1.UserInvitation
	user, err := s.update(ctx, q.GetName(), func(a *account) error {
		a.change.Revoke, a.secrets.DeviceSigningKey = berthv1.UserChanged_all, nil
		if q.GetSecondFactors() {
			a.SecondFactors, a.secrets.SecondFactors, a.secrets.RecoveryHashes = nil, nil, nil
		}
		if a.GetSource() == berthv1.User_local {
			a.secrets.PasswordHash, invitation = "", a.invite(s.consoleURL())
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &berthv1.InvitedUser{User: user, Invitation: invitation}, nil
}

// DeleteUser implements UserService.
func (s *Service) DeleteUser(ctx context.Context, q *berthv1.DeleteUserRequest) (*berthv1.DeleteUserResponse, error) {
	_, err := s.update(ctx, q.GetName(), func(a *account) error {
		a.change.Delete, a.secrets = true, nil
		return a.refuseSelf(ctx, "delete")
	})
	return &berthv1.DeleteUserResponse{}, err
}

func (a *account) refuseSelf(ctx context.Context, verb string) error {
	if rpc.UserOf(ctx).GetId() != a.GetId() {
		return nil
	}
	return problem.New(problem.Conflict, "name", "you cannot %s your own user", verb).WithRemedy("ask another administrator")
}
