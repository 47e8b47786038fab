package ownership

import (
	"maps"
	"slices"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/state"
)

// Groups maps OIDC groups to their bindings. It is part of the servers' configuration, which a
// deletion cannot change, so the state records the groups that have lost a namespace.
type Groups map[string][]string

// Naming returns the sorted groups that have a binding limited to the namespace.
func (g Groups) Naming(namespace string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(g)), func(group string) bool {
		return !slices.ContainsFunc(g[group], func(binding string) bool { return scopeOf(binding) == namespace })
	})
}

// Bindings returns the bindings of a member of the groups, and the deleted namespaces that the
// member has lost. It fails if no binding is left.
func (g Groups) Bindings(view *state.View, memberOf []string) (bindings, lost []string, err error) {
	var denied error
	for _, group := range memberOf {
		for _, binding := range g[group] {
			namespace := scopeOf(binding)
			if !slices.Contains(view.DeletedNamespace(namespace).GetOidcGroups(), group) {
				bindings = append(bindings, binding)
				continue
			}
			lost = append(lost, namespace)
			denied = problem.New(problem.Denied, "", "group %q lost its roles when namespace %q was deleted", group, namespace).
				WithRemedy("an administrator grants them in the new namespace with berth namespace allow-group %s %q", namespace, group)
		}
	}
	if len(bindings) == 0 {
		return nil, nil, denied
	}
	lost = slices.DeleteFunc(lost, acl.Compile(bindings, view.Policy).Names) // another group grants these
	return slices.Compact(slices.Sorted(slices.Values(bindings))), slices.Compact(slices.Sorted(slices.Values(lost))), nil
}
