package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/people"
)

const (
	maxMembers          = 1000
	maxGroupName        = 256 // bytes
	defaultServiceTTL   = 90 * 24 * time.Hour
	memberWriteAttempts = 5
)

func isOwner(m *berthv1.NamespaceMember) bool { return m.GetRole() == tenancy.Owner }

func (s projectService) ListProjectMembers(_ context.Context, q *berthv1.ListProjectMembersRequest) (*berthv1.ListProjectMembersResponse, error) {
	view, resp := s.a.store.View(), &berthv1.ListProjectMembersResponse{}
	ns, err := rpc.FindNamespace(view, rpc.NamespaceOf(q))
	for _, m := range ns.GetMembers() {
		resp.Members = append(resp.Members, describeMember(view, m))
	}
	slices.SortFunc(resp.Members, func(a, b *berthv1.ProjectMember) int {
		return cmp.Or(cmp.Compare(b.GetKind(), a.GetKind()), cmp.Compare(a.GetName(), b.GetName()))
	})
	return resp, err
}

func describeMember(view *state.View, m *berthv1.NamespaceMember) *berthv1.ProjectMember {
	d := &berthv1.ProjectMember{Id: m.GetId(), Kind: m.GetKind(), Role: m.GetRole(), Name: m.GetId(), Status: "active", AddedBy: m.GetAddedBy().GetName()}
	switch m.GetKind() {
	case tenancy.User:
		u := view.User(m.GetId())
		switch d.Name = u.GetName(); {
		case u == nil:
			d.Status = "deleted"
		case !u.Active():
			d.Status = "disabled"
		case u.Invited():
			d.Status = "invited"
		case people.Pending(u):
			d.Status = "pending"
		}
	case tenancy.ServiceAccount:
		token := view.Token(m.GetId())
		switch d.Name, d.ExpireTime = m.GetName(), token.GetExpireTime(); {
		case token.GetRevokeTime() != nil:
			d.Status = "revoked"
		case token == nil || !token.ActiveAt(time.Now()):
			d.Status = "expired"
		}
	}
	return d
}

// findSubject returns the member that a request describes, and its user. Both lack an ID for an unknown user.
func findSubject(view *state.View, q *berthv1.SetProjectMemberRequest) (*berthv1.NamespaceMember, *berthv1.User, error) {
	switch group := q.GetGroup(); {
	case q.GetRole() != "" && acl.MemberRole(q.GetRole()) == 0:
		return nil, nil, problem.New(problem.Invalid, "role", "unknown role %.80q", q.GetRole()).WithRemedy("use owner, developer or viewer")
	case (q.GetUser() == "") == (group == ""):
		return nil, nil, problem.New(problem.Invalid, "user", "name either a user or a group")
	case len(group) > maxGroupName || strings.ContainsFunc(group, unicode.IsControl):
		return nil, nil, problem.New(problem.Invalid, "group", "invalid group name").WithRemedy("use 1 to %d bytes of printable text", maxGroupName)
	case group != "" && q.GetInvite():
		return nil, nil, problem.New(problem.Invalid, "invite", "only a user can be invited")
	case group != "":
		return &berthv1.NamespaceMember{Kind: tenancy.Group, Id: group, Role: q.GetRole()}, nil, nil
	}
	user := view.UserNamed(strings.ToLower(q.GetUser()))
	if err := people.CheckName("user", q.GetUser()); user == nil && err != nil {
		return nil, nil, err
	}
	return &berthv1.NamespaceMember{Kind: tenancy.User, Id: user.GetId(), Role: q.GetRole()}, user, nil
}

// memberPlan is a request for a member that has passed all checks.
type memberPlan struct {
	member   *berthv1.NamespaceMember
	user     userSource // nil for a group
	warnings []string
	// createOnly refuses to change an existing member.
	createOnly bool
}

// checkNew returns an error if the plan must not change old, which may be nil.
func (p memberPlan) checkNew(old *berthv1.NamespaceMember) error {
	if old == nil || !p.createOnly {
		return nil
	}
	return problem.New(problem.Exists, old.GetKind(), "the %s is already a member, with the role %s", old.GetKind(), old.GetRole()).WithRemedy("change the member's role instead")
}

// planMember checks a request, and changes nothing. ns is nil for a project that is about to be created.
func (s projectService) planMember(ctx context.Context, ns *berthv1.Namespace, q *berthv1.SetProjectMemberRequest) (p memberPlan, err error) {
	view := s.a.store.View()
	m, user, err := findSubject(view, q)
	if err != nil {
		return p, err
	}
	old := tenancy.Member(ns, m.GetKind(), m.GetId())
	m.Role, p.member, p.createOnly = cmp.Or(m.GetRole(), old.GetRole(), tenancy.Developer), m, q.GetCreateOnly()
	if err := p.checkNew(old); err != nil {
		return p, err
	}
	if ns != nil {
		if err := checkMemberChange(callFrom(ctx), ns, old, m); err != nil {
			return p, err
		}
	}
	switch {
	case m.GetKind() == tenancy.User:
		p.user, err = s.planUser(ctx, q, user, old != nil)
	case old != nil:
	case s.a.auth.OIDC != nil && s.a.auth.LDAP != nil && !people.IsQualified(m.GetId()):
		err = problem.New(problem.Invalid, "group", "both the directory and the OIDC provider can have a group %q", m.GetId()).
			WithRemedy("put ldap:, oidc: or local: before its name")
	case !groupHasUsers(view, m.GetId()):
		p.warnings = []string{fmt.Sprintf("no known user is in the group %q; names are case-sensitive, and users become known at their first login", m.GetId())}
	}
	return p, err
}

func groupHasUsers(view *state.View, group string) bool {
	for user := range view.Users("") {
		if slices.Contains(people.GroupNames(user), group) {
			return true
		}
	}
	return false
}

func (s projectService) SetProjectMember(ctx context.Context, q *berthv1.SetProjectMemberRequest) (*berthv1.SetProjectMemberResponse, error) {
	ns, err := rpc.FindNamespace(s.a.store.View(), rpc.NamespaceOf(q))
	if err != nil {
		return nil, err
	}
	plan, err := s.planMember(ctx, ns, q)
	if err != nil {
		return nil, err
	}
	return s.setMember(ctx, ns, plan)
}

func (s projectService) setMember(ctx context.Context, ns *berthv1.Namespace, p memberPlan) (*berthv1.SetProjectMemberResponse, error) {
	m, resp := p.member, &berthv1.SetProjectMemberResponse{Warnings: p.warnings}
	if p.user != nil {
		invited, err := p.user(ns)
		if err != nil {
			return nil, err
		}
		m.Id, resp.Invitation = invited.GetUser().GetId(), invited.GetInvitation()
	}
	m.AddedBy = s.a.author(ctx)
	err := s.changeMembers(ctx, ns, func(ns *berthv1.Namespace) (*berthv1.ProjectChanged, error) {
		old := tenancy.Member(ns, m.GetKind(), m.GetId())
		if err := p.checkNew(old); err != nil {
			return nil, err
		}
		if old.GetRole() == m.GetRole() {
			m = old
			return nil, nil
		}
		return &berthv1.ProjectChanged{SetMember: m}, checkMemberChange(callFrom(ctx), ns, old, m)
	})
	resp.Member = describeMember(s.a.store.View(), m)
	return resp, err
}

// checkMemberChange refuses to replace a member, or nil, with another, or nil. A caller neither grants nor
// takes away a role that exceeds its own capabilities.
func checkMemberChange(c *call, ns *berthv1.Namespace, old, next *berthv1.NamespaceMember) error {
	if err := c.Require(acl.Members|acl.MemberRole(old.GetRole())|acl.MemberRole(next.GetRole()), ns.GetName(), "role"); err != nil {
		return err
	}
	otherOwner := slices.ContainsFunc(ns.GetMembers(), func(m *berthv1.NamespaceMember) bool {
		return isOwner(m) && m != old && (m.GetId() == c.User().GetId() || describeMember(c.api.store.View(), m).GetStatus() == "active")
	})
	switch {
	case old == nil && len(ns.GetMembers()) >= maxMembers:
		return problem.New(problem.Exhausted, "", "project %q has %d members, which is the limit", ns.GetName(), maxMembers).WithRemedy("add a group instead")
	case isOwner(old) && !isOwner(next) && !otherOwner && c.permissions.Missing(acl.ClusterWrite) != 0:
		return problem.New(problem.Conflict, "role", "project %q would have no owner", ns.GetName()).WithRemedy("add another owner first, and wait until that user has accepted")
	}
	return nil
}

// changeMembers commits the change that choose returns for the latest version of a namespace, unless that is nil.
// The entry fails if the members have changed meanwhile, so a caller who was just removed cannot act once more.
func (s projectService) changeMembers(ctx context.Context, ns *berthv1.Namespace, choose func(*berthv1.Namespace) (*berthv1.ProjectChanged, error)) error {
	for try := 1; ; try++ {
		latest := s.a.store.View().Namespace(ns.GetName())
		if latest == nil || latest.GetCreateRevision() != ns.GetCreateRevision() {
			return problem.New(problem.NotFound, "namespace", "namespace %q was deleted meanwhile", ns.GetName())
		}
		if c := callFrom(ctx); c.token != nil {
			if _, err := c.recheck(); err != nil {
				return err
			}
		}
		change, err := choose(latest)
		if err != nil || change == nil {
			return err
		}
		change.Namespace, change.CheckRevision = latest.GetName(), latest.GetModifyRevision()
		if err = s.a.changeProject(ctx, change); !problem.Is(err, problem.Conflict) || try == memberWriteAttempts {
			return err
		}
	}
}

func (s projectService) RemoveProjectMember(ctx context.Context, q *berthv1.RemoveProjectMemberRequest) (*berthv1.RemoveProjectMemberResponse, error) {
	ns, err := rpc.FindNamespace(s.a.store.View(), rpc.NamespaceOf(q))
	if err != nil {
		return nil, err
	}
	err = s.changeMembers(ctx, ns, func(ns *berthv1.Namespace) (*berthv1.ProjectChanged, error) {
		m := tenancy.Member(ns, q.GetKind(), q.GetMemberId())
		if m == nil {
			return nil, problem.New(problem.NotFound, "member_id", "project %q has no such member", ns.GetName()).WithRemedy("see %s", problem.Command("berth project member list"))
		}
		return &berthv1.ProjectChanged{RemoveMember: m}, checkMemberChange(callFrom(ctx), ns, m, nil)
	})
	if err != nil || q.GetKind() != tenancy.User {
		return &berthv1.RemoveProjectMemberResponse{}, err
	}
	warnings := remainingAccess(s.a.store.View(), ns, q.GetMemberId())
	if err := s.a.features.People.Withdraw(ctx, q.GetMemberId(), ns); err != nil {
		warnings = append(warnings, "the user's invitation could not be withdrawn: "+problem.From(err).Reason)
	}
	return &berthv1.RemoveProjectMemberResponse{Warnings: warnings}, nil
}

// remainingAccess describes the members through which a removed user may still reach a namespace.
func remainingAccess(view *state.View, ns *berthv1.Namespace, userID string) (warnings []string) {
	user := view.User(userID)
	if acl.ForUser(user, view.Policy).In(ns.GetName()) != 0 {
		warnings = append(warnings, user.GetName()+" keeps access through a role from an administrator")
	}
	for _, m := range ns.GetMembers() {
		switch {
		case m.GetKind() == tenancy.Group && slices.Contains(people.GroupNames(user), m.GetId()):
			warnings = append(warnings, fmt.Sprintf("%s keeps the role %s through the group %q", user.GetName(), m.GetRole(), m.GetId()))
		case m.GetKind() == tenancy.ServiceAccount && m.GetAddedBy().GetId() == "user:"+userID:
			warnings = append(warnings, fmt.Sprintf("%s created the service account %q, and may know its secret; replace it", user.GetName(), m.GetName()))
		case m.GetKind() == tenancy.User && view.User(m.GetId()).GetInvitedById() == "user:"+userID:
			warnings = append(warnings, fmt.Sprintf("%s invited the member %s, and may control that user", user.GetName(), view.User(m.GetId()).GetName()))
		}
	}
	return warnings
}

func (s projectService) CreateServiceAccount(ctx context.Context, q *berthv1.CreateServiceAccountRequest) (*berthv1.IssuedToken, error) {
	ns, err := rpc.FindNamespace(s.a.store.View(), rpc.NamespaceOf(q))
	switch role := q.GetRole(); {
	case err != nil:
		return nil, err
	case !namePattern.MatchString(q.GetName()):
		return nil, problem.New(problem.Invalid, "name", "invalid service account name %.80q", q.GetName()).WithRemedy("use 1 to 64 lower-case letters, digits and hyphens")
	case role != "" && role != tenancy.Developer && role != tenancy.Viewer: // an owner's token could renew itself
		return nil, problem.New(problem.Invalid, "role", "a service account cannot have the role %.80q", role).WithRemedy("use developer or viewer")
	}
	ttl := defaultServiceTTL
	if q.GetTtl() != nil {
		ttl = q.GetTtl().AsDuration()
	}
	token, secret, err := identity.NewToken(ns.GetName()+"/"+q.GetName(), nil, ttl)
	if err != nil {
		return nil, err
	}
	c := callFrom(ctx)
	token.CreatedBy, token.RateLimit, c.changed = c.principal.String(), c.token.GetRateLimit(), token
	err = s.changeMembers(ctx, ns, func(ns *berthv1.Namespace) (*berthv1.ProjectChanged, error) {
		var old *berthv1.NamespaceMember
		if i := slices.IndexFunc(ns.GetMembers(), func(m *berthv1.NamespaceMember) bool { return m.GetName() == q.GetName() }); i >= 0 {
			old = ns.GetMembers()[i]
		}
		switch {
		case old != nil && !q.GetReplace():
			return nil, problem.New(problem.Exists, "name", "service account %q already exists", q.GetName()).WithRemedy("choose another name, or replace its token")
		case old == nil && q.GetReplace():
			return nil, problem.New(problem.NotFound, "name", "service account %q not found", q.GetName())
		}
		m := &berthv1.NamespaceMember{
			Kind: tenancy.ServiceAccount, Id: token.GetId(), Name: q.GetName(), Role: cmp.Or(q.GetRole(), old.GetRole(), tenancy.Developer), AddedBy: s.a.author(ctx),
		}
		return &berthv1.ProjectChanged{RemoveMember: old, SetMember: m, Token: token}, checkMemberChange(c, ns, old, m)
	})
	if err != nil {
		return nil, err
	}
	return &berthv1.IssuedToken{Token: withoutHash(token), Secret: secret}, nil
}
