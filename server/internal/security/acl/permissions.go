package acl

import (
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Permissions is the union of a token's policies. The zero value allows nothing.
type Permissions struct {
	cluster    Capability
	namespaces map[string]Capability // by pattern
}

var all = Compile([]string{"admin"}, nil)

// All returns the permissions that allow everything.
func All() Permissions { return all }

// Compile returns the union of the bound policies. A missing policy grants nothing. A binding that
// is limited to a namespace grants no cluster capability except ClusterRead.
func Compile(bindings []string, custom Lookup) Permissions {
	p := Permissions{namespaces: map[string]Capability{}}
	for _, binding := range bindings {
		name, scope, scoped := strings.Cut(binding, ":")
		policy, _ := Find(name, custom)
		cluster := parse(policy.GetCluster()...) & allCluster
		if !scoped {
			scope = "*"
		}
		switch {
		case cluster&Admin != 0:
			cluster = allCluster
			p.grant("*", scope, allNamespaced)
		case cluster&Schedule != 0:
			p.grant("*", scope, Read)
		}
		if cluster != 0 {
			p.cluster |= ClusterRead
		}
		if !scoped {
			p.cluster |= cluster
		}
		for _, rule := range policy.GetNamespaces() {
			p.grant(rule.GetName(), scope, parse(rule.GetCapabilities()...)&allNamespaced)
		}
	}
	return p
}

// ForToken returns the permissions of a token, without those that name a deleted namespace.
func ForToken(t *berthv1.Token, custom Lookup) Permissions {
	deleted := t.GetDeletedNamespaces()
	p := Compile(slices.DeleteFunc(slices.Clone(t.GetPolicies()), func(binding string) bool {
		_, scope, _ := strings.Cut(binding, ":")
		return slices.Contains(deleted, scope)
	}), custom)
	for _, name := range deleted {
		delete(p.namespaces, name)
	}
	return p
}

// Names reports whether p has a grant for exactly this namespace, as opposed to a pattern.
func (p Permissions) Names(namespace string) bool {
	_, ok := p.namespaces[namespace]
	return ok
}

// PrefixOf returns a pattern of p other than "*" that matches the namespace, or "".
func (p Permissions) PrefixOf(namespace string) string {
	for _, pattern := range slices.Sorted(maps.Keys(p.namespaces)) {
		if pattern != "*" && pattern != namespace && covers(pattern, namespace) {
			return pattern
		}
	}
	return ""
}

// grant adds c in the namespaces that match both patterns.
func (p Permissions) grant(pattern, scope string, c Capability) {
	if c&ImagePush != 0 {
		c |= ImagePull // a push asks which layers exist
	}
	if c&^(SecretRead|SecretWrite) != 0 {
		c |= Read
	}
	switch {
	case tenancy.IsRetired(pattern), tenancy.IsRetired(scope):
	case covers(scope, pattern):
		p.namespaces[pattern] |= c
	case covers(pattern, scope):
		p.namespaces[scope] |= c
	}
}

// covers reports whether pattern matches name, which may be a narrower pattern.
func covers(pattern, name string) bool {
	prefix, wildcard := strings.CutSuffix(pattern, "*")
	return pattern == name || wildcard && strings.HasPrefix(name, prefix)
}

// In returns the capabilities in a namespace. For "*", "" or a retired name, it returns those held in
// every namespace.
func (p Permissions) In(namespace string) (c Capability) {
	if tenancy.IsRetired(namespace) {
		namespace = "*"
	}
	for pattern, granted := range p.namespaces {
		if covers(pattern, namespace) {
			c |= granted
		}
	}
	return c
}

// Allows reports whether all of c is held in the namespace.
func (p Permissions) Allows(c Capability, namespace string) bool { return p.In(namespace)&c == c }

// ManagesAllData reports whether p may see and hand over data whose namespace or cluster is gone.
func (p Permissions) ManagesAllData() bool {
	return p.cluster&ClusterWrite != 0 && p.Allows(Storage, "*")
}

// Missing returns the part of c that is held neither in the cluster nor in any namespace.
func (p Permissions) Missing(c Capability) Capability {
	for _, granted := range p.namespaces {
		c &^= granted
	}
	return c &^ p.cluster
}

// Includes reports whether p allows everything that other allows.
func (p Permissions) Includes(other Permissions) bool {
	for pattern, c := range other.namespaces {
		if !p.Allows(c, pattern) {
			return false
		}
	}
	return p.Missing(other.cluster) == 0
}

// Policy returns the permissions as one unnamed policy.
func (p Permissions) Policy() *berthv1.Policy {
	policy := &berthv1.Policy{Cluster: p.cluster.Names()}
	for _, pattern := range slices.Sorted(maps.Keys(p.namespaces)) {
		policy.Namespaces = append(policy.Namespaces, &berthv1.NamespaceRule{Name: pattern, Capabilities: p.namespaces[pattern].Names()})
	}
	return policy
}
