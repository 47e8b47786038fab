package people

import (
	"cmp"
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/people/directory"
)

// draft describes a new user.
type draft struct {
	name   string
	source berthv1.User_Source
	entry  *directory.Entry // of a directory user
}

// newDraft returns the directory's user of a name, or else a local one. With local, it does not ask the directory.
func (s *Service) newDraft(ctx context.Context, field, name string, local bool) (d draft, err error) {
	d.source = berthv1.User_local
	if d.name, err = canonicalName(field, name); err != nil || local || s.config.Directory == nil {
		return d, err
	}
	if d.entry, err = s.config.Directory.Find(ctx, directory.Query{Name: d.name}); err != nil {
		return d, s.unreachable(err)
	}
	if d.entry != nil {
		d.source = berthv1.User_ldap
	}
	return d, nil
}

// create stores a new user after the changes of edit. A local user gets an invitation.
func (s *Service) create(ctx context.Context, d draft, edit func(*state.View, *account) error) (_ *berthv1.InvitedUser, err error) {
	result := &berthv1.InvitedUser{}
	result.User, err = s.write(ctx, func(view *state.View) (*account, error) {
		a := newAccount(d.name, d.source)
		switch d.source {
		case berthv1.User_local:
			result.Invitation = a.invite(ctx, s.consoleURL())
		case berthv1.User_ldap:
			a.follow(view, d.entry)
		}
		if existing := cmp.Or(view.UserNamed(d.name), view.ExternalUser(a.GetSource(), a.GetExternalId())); existing != nil {
			return nil, problem.New(problem.Exists, "name", "user %q already exists", existing.GetName()).WithRemedy("use that user, or choose another name")
		}
		a.CreatedBy, a.CreatedById = cmp.Or(rpc.UserOf(ctx).GetName(), rpc.TokenOf(ctx).GetName()), CallerID(ctx)
		return a, edit(view, a)
	})
	if err != nil {
		return nil, err
	}
	return result, nil
}

// CreateUser implements UserService.
func (s *Service) CreateUser(ctx context.Context, q *berthv1.CreateUserRequest) (*berthv1.InvitedUser, error) {
	d, err := s.newDraft(ctx, "name", q.GetName(), q.GetLocal())
	if err != nil {
		return nil, err
	}
	fields := &berthv1.UpdateUserRequest{Policies: &berthv1.UserValues{Values: q.GetPolicies()}, Unix: q.GetUnix()}
	if q.GetDisplayName() != "" {
		fields.DisplayName = &q.DisplayName
	}
	if len(q.GetGroups()) > 0 {
		fields.Groups = &berthv1.UserValues{Values: q.GetGroups()}
	}
	return s.create(ctx, d, func(view *state.View, a *account) error { return a.set(view, fields) })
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
		if err := a.set(s.host.Store.View(), q); err != nil {
			return err
		}
		return a.vouch(q.GetConfirm())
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
			a.secrets.PasswordHash, invitation = "", a.invite(ctx, s.consoleURL())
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
