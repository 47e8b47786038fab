package people

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/internal/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// CheckName returns an error unless a new user can have a name.
func CheckName(field, name string) error {
	_, err := canonicalName(field, name)
	return err
}

// Memberships returns the roles that a user has in namespaces, directly and through groups.
func Memberships(view *state.View, user *berthv1.User) []state.Membership {
	all := slices.Collect(view.Memberships(tenancy.User, user.GetId()))
	for _, group := range user.GetGroups() {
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

// Projects returns the namespaces in which the token can use a membership, by name, with the owned ones first.
func (r Rights) Projects() (names []string) {
	rank := func(m state.Membership) int { return map[bool]int{true: 0, false: 1}[m.Role == tenancy.Owner] }
	for _, m := range slices.SortedFunc(slices.Values(r.memberships), func(a, b state.Membership) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Namespace, b.Namespace))
	}) {
		if r.Permissions.In(m.Namespace) != 0 && !slices.Contains(names, m.Namespace) {
			names = append(names, m.Namespace)
		}
	}
	return names
}
