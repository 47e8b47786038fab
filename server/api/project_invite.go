package api

import (
	"cmp"
	"context"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/people"
	"github.com/berthd/berth/server/state"
)

// maxInvitees bounds the users that one tenant creates.
const maxInvitees = 200

// invite returns the user that a request names, and an invitation if it has issued one. user is nil if there is
// no such user yet.
func (s projectService) invite(ctx context.Context, q *berthv1.SetProjectMemberRequest, user *berthv1.User) (*berthv1.User, *berthv1.UserInvitation, error) {
	c, view := callFrom(ctx), s.a.store.View()
	var invited *berthv1.InvitedUser
	var err error
	switch {
	case user == nil && !q.GetInvite():
		err = problem.New(problem.NotFound, "user", "user %.80q not found", q.GetUser()).WithRemedy("check the name, or invite a new user with -invite")
	case user == nil:
		if err = c.checkInvitees(view); err == nil {
			invited, err = s.a.features.People.FindOrInvite(ctx, q.GetUser())
		}
	case !q.GetInvite() || !user.Invited():
		return user, nil, nil
	case !c.mayBecome(view, user):
		err = problem.New(problem.Denied, "invite", "permission denied: user %q was invited by someone else, or has rights that you lack", user.GetName()).
			WithRemedy("add the user without -invite, or ask an administrator for a new invitation")
	default:
		invited, err = s.a.features.People.RenewInvitation(ctx, user.GetId())
	}
	return invited.GetUser(), invited.GetInvitation(), err
}

// inviter returns the caller as in User.created_by.
func (c *call) inviter() string { return cmp.Or(c.User().GetName(), c.token.GetName()) }

func (c *call) checkInvitees(view *state.View) error {
	if c.permissions.Missing(acl.ClusterWrite) == 0 {
		return nil
	}
	n := 0
	for user := range view.Users("") {
		if user.GetCreatedBy() == c.inviter() {
			n++
		}
	}
	if n >= maxInvitees {
		return problem.New(problem.Exhausted, "user", "%s has created %d users, which is the limit", c.inviter(), n).WithRemedy("ask an administrator to create the user")
	}
	return nil
}

// mayBecome reports whether the caller may hold a user's invitation, with which it could log in as that user.
func (c *call) mayBecome(view *state.View, user *berthv1.User) bool {
	exceeds := func(m state.Membership) bool { return !c.permissions.Allows(acl.MemberRole(m.Role), m.Namespace) }
	return c.isAdmin() || user.GetCreatedBy() == c.inviter() && len(user.GetPolicies())+len(user.GetGroups()) == 0 && user.GetUnix() == nil &&
		!slices.ContainsFunc(people.Memberships(view, user), exceeds)
}
