package people

import (
	"slices"
	"time"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/ownership"
)

// oidcTrust is how long after a login the tokens of an OIDC user remain usable. A provider cannot be
// asked whether it still has a user.
const oidcTrust = 30 * 24 * time.Hour

// Rules is the part of a server's configuration that permissions depend on.
type Rules struct {
	// OIDCGroups and LDAPGroups hold the roles of each source's groups.
	OIDCGroups, LDAPGroups ownership.Groups
	// HasDirectory is true if the server rechecks directory users.
	HasDirectory bool
	// RequireSecondFactor applies to local and directory users.
	RequireSecondFactor bool
}

// Rights is what a token allows in one view of the state.
type Rights struct {
	Permissions acl.Permissions
	// User is nil for a token that belongs to no user.
	User *berthv1.User
	// Policies are the bindings in effect, and Lost the deleted namespaces that they no longer cover.
	Policies, Lost []string
	// NeedsSecondFactor is true if the user has no permissions until a second factor is registered.
	NeedsSecondFactor bool
	// Until is when the rights end without a change of the state.
	Until time.Time

	memberships []state.Membership
}

// Topics returns the topics whose changes can reduce the rights of a token.
func Topics(token *berthv1.Token) []state.Topic {
	topics := []state.Topic{{Table: state.TableTokens, Key: token.GetId()}, {Table: state.TablePolicies}, {Table: state.TableNamespaces}}
	if id := token.GetUserId(); id != "" {
		topics = append(topics, state.Topic{Table: state.TableUsers, Key: id})
	}
	return topics
}

// Resolve returns the rights of an active token. A login has those of its user. Any other token of
// a user has only what both its own policies and the user allow.
func (r Rules) Resolve(view *state.View, token *berthv1.Token) (Rights, error) {
	own := Rights{Permissions: acl.ForToken(token, view.Policy), Policies: token.GetPolicies(), Lost: token.GetDeletedNamespaces(), Until: token.EndTime()}
	userID := token.GetUserId()
	if userID == "" {
		return own.with(slices.Collect(view.Memberships(tenancy.ServiceAccount, token.GetId()))), nil
	}
	user := view.User(userID)
	if err := r.checkUser(user); err != nil {
		return Rights{User: user}, err
	}
	rights := r.ofUser(view, user)
	if rights.Until = own.Until; token.GetLogin() {
		return rights, nil
	}
	rights.Permissions, rights.Policies, rights.Lost = rights.Permissions.Intersect(own.Permissions), own.Policies, own.Lost
	if end := user.GetLastLoginTime().AsTime().Add(oidcTrust); user.GetSource() == berthv1.User_oidc && end.Before(rights.Until) {
		if rights.Until = end; !time.Now().Before(end) {
			return Rights{User: user}, problem.New(problem.Unauthenticated, "", "token %q is suspended: its user %q has not logged in for %.0f days",
				token.GetName(), user.GetName(), oidcTrust.Hours()/24).WithRemedy("the token works again after the user's next login")
		}
	}
	return rights, nil
}

// ofUser returns all that a user may do.
func (r Rules) ofUser(view *state.View, user *berthv1.User) Rights {
	if r.needsSecondFactor(user) && len(user.GetSecondFactors()) == 0 {
		return Rights{User: user, NeedsSecondFactor: true}
	}
	// The error only explains why there are no bindings.
	bindings, lost, _ := r.groupsOf(user).Bindings(view, user.GetGroups())
	ofGroups := acl.ForToken(&berthv1.Token{Policies: bindings, DeletedNamespaces: lost}, view.Policy)
	return Rights{
		User: user, Permissions: acl.ForUser(user, view.Policy).Union(ofGroups),
		Policies: sortedSet(slices.Concat(user.GetPolicies(), bindings)), Lost: lost,
	}.with(Memberships(view, user))
}

func (r Rules) needsSecondFactor(user *berthv1.User) bool {
	return r.RequireSecondFactor && user.GetSource() != berthv1.User_oidc
}

func (r Rules) groupsOf(user *berthv1.User) ownership.Groups {
	switch user.GetSource() {
	case berthv1.User_oidc:
		return r.OIDCGroups
	case berthv1.User_ldap:
		return r.LDAPGroups
	}
	return nil
}

// checkUser returns an error unless the user may log in and use tokens.
func (r Rules) checkUser(user *berthv1.User) error {
	switch {
	case user == nil:
		return problem.New(problem.Unauthenticated, "", "the token's user was deleted")
	case user.GetDisabled():
		return problem.New(problem.Unauthenticated, "", "user %q is disabled", user.GetName()).WithRemedy("ask an administrator")
	case user.GetUnconfirmed():
		return problem.New(problem.Unauthenticated, "", "user %q is disabled since the cluster was restored from a snapshot", user.GetName()).
			WithRemedy("ask an administrator to run berth operator snapshot confirm user/%s", user.GetName())
	case user.GetRemovedFromDirectory():
		return problem.New(problem.Unauthenticated, "", "user %q was removed from the directory, or disabled there", user.GetName()).
			WithRemedy("ask the directory's administrator")
	case user.GetSource() == berthv1.User_ldap && !r.HasDirectory:
		return problem.New(problem.Unauthenticated, "", "user %q belongs to a directory, and this server has none", user.GetName()).
			WithRemedy("set auth.ldap on every server")
	}
	return nil
}

func sortedSet(values []string) []string { return slices.Compact(slices.Sorted(slices.Values(values))) }
