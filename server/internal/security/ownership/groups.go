package ownership

import (
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// Groups maps OIDC groups to their bindings. It is part of the servers' configuration, which a
// deletion cannot change, so the state records the groups that have lost a namespace.
type Groups map[string][]string

// Naming returns the sorted groups that name the namespace, in a binding or through a policy.
func (g Groups) Naming(view *state.View, namespace string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(g)), func(group string) bool {
		limited := slices.ContainsFunc(g[group], func(binding string) bool { return scopeOf(binding) == namespace })
		return !limited && !acl.Compile(g[group], view.Policy).Names(namespace)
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
			denied = problem.New(problem.Denied, "", "group %q lost its roles when namespace %q was deleted", group, namespace).
				WithRemedy("an administrator grants them in the new namespace with berth namespace allow-group %s %q", namespace, group)
		}
	}
	if len(bindings) == 0 {
		return nil, nil, denied
	}
	for deleted := range view.DeletedNamespaces() {
		if g.loses(view, deleted, memberOf, bindings) {
			lost = append(lost, deleted.GetName())
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(bindings))), lost, nil
}

// loses reports whether the token of a member, which has the bindings, must exclude a deleted
// namespace. Any custom policy counts, because it may name the namespace again while the token lives.
func (g Groups) loses(view *state.View, deleted *berthv1.DeletedNamespace, memberOf, bindings []string) bool {
	namespace := deleted.GetName()
	var suspended, others []string
	for _, group := range memberOf {
		if slices.Contains(deleted.GetOidcGroups(), group) {
			suspended = append(suspended, g[group]...)
		} else {
			others = append(others, g[group]...)
		}
	}
	if !slices.ContainsFunc(suspended, func(binding string) bool {
		name, scope, _ := strings.Cut(binding, ":")
		return scope == namespace || acl.Role(name) == nil
	}) {
		return false
	}
	// A token excludes a namespace as a whole. It keeps one that another group names, unless a
	// suspended group's policy would add a capability there.
	granted := acl.Compile(others, view.Policy)
	byPattern := acl.ForToken(&berthv1.Token{Policies: bindings, DeletedNamespaces: []string{namespace}}, view.Policy)
	return !granted.Names(namespace) || acl.Compile(bindings, view.Policy).In(namespace) != granted.In(namespace)|byPattern.In(namespace)
}
