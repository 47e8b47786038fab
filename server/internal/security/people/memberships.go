package people

import (
	"slices"
	"strings"

	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// CheckName returns an error unless a new user can have a name.
func CheckName(field, name string) error {
	_, err := canonicalName(field, name)
	return err
}

// IsQualified reports whether the name of a group starts with a source, as in "ldap:sre".
func IsQualified(group string) bool {
	source, _, ok := strings.Cut(group, ":")
	return ok && berthv1.User_Source_value[source] != 0
}

// GroupNames returns the names under which a user's groups can be members: with and without the user's
// source. A group whose own name looks qualified cannot pose as another source's.
func GroupNames(user *berthv1.User) (names []string) {
	for _, group := range user.GetGroups() {
		if names = append(names, user.GetSource().String()+":"+group); !IsQualified(group) {
			names = append(names, group)
		}
	}
	return names
}

// Memberships returns the roles that a user has in namespaces, directly and through groups.
func Memberships(view *state.View, user *berthv1.User) []state.Membership {
	all := slices.Collect(view.Memberships(tenancy.User, user.GetId()))
	for _, group := range GroupNames(user) {
		all = slices.AppendSeq(all, view.Memberships(tenancy.Group, group))
	}
	return all
}

// with returns the rights with the roles of some memberships. It modifies r.Permissions.
func (r Rights) with(memberships []state.Membership) Rights {
	r.memberships = memberships
	for _, m := range memberships {
		r.Permissions.GrantRole(m.Namespace, m.Role)
	}
	return r
}

// Projects returns the sorted namespaces in which the token can use a membership.
func (r Rights) Projects() (names []string) {
	for _, m := range r.memberships {
		if r.Permissions.In(m.Namespace) != 0 {
			names = append(names, m.Namespace)
		}
	}
	return sortedSet(names)
}
