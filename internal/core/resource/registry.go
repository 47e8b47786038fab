package resource

import (
	"cmp"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MaxResources is the number of resources that a cluster can hold.
const MaxResources = 500_000

// registry lists the kinds by name.
var registry []Definition

// Register adds kinds. Only package kinds and tests call it, from init.
func Register(kinds ...Definition) {
	registry = append(registry, kinds...)
	slices.SortFunc(registry, func(a, b Definition) int { return cmp.Compare(a.About().Name, b.About().Name) })
}

// Kinds returns all kinds by name. The caller must not modify the slice. It panics in a program that does not
// import package kinds, which would otherwise treat every kind as unknown.
func Kinds() []Definition {
	if len(registry) == 0 {
		panic("no kinds are registered: import internal/core/kinds")
	}
	return registry
}

// Lookup returns a kind, or nil.
func Lookup(name string) Definition {
	if i := slices.IndexFunc(Kinds(), func(d Definition) bool { return d.About().Name == name }); i >= 0 {
		return registry[i]
	}
	return nil
}

// Find is like Lookup, but returns an error for an unknown kind.
func Find(name string) (Definition, error) {
	if d := Lookup(name); d != nil {
		return d, nil
	}
	var names []string
	for _, d := range registry {
		names = append(names, d.About().Name)
	}
	return nil, problem.New(problem.Invalid, "kind", "unknown kind %.80q", name).WithRemedy("use one of %s", strings.Join(names, ", "))
}

// Ref returns the reference to a resource of the kind. namespace matters only for the scope Namespaced.
func (k *Info) Ref(namespace, name string) *berthv1.ResourceRef {
	switch k.Scope {
	case Cluster:
		namespace = ""
	case PerNamespace:
		namespace = name
	}
	return &berthv1.ResourceRef{Kind: k.Name, Namespace: namespace, Name: name}
}

// ValidName matches the name of a resource whose kind has no rule of its own.
var ValidName = Pattern(`^[a-z0-9-]{1,64}$`)

// CheckName validates the name of a new resource.
func (k *Info) CheckName(name string) error {
	if k.FixedName != "" && name != k.FixedName {
		return problem.New(problem.Invalid, "name", "a %s has only one %s resource", k.Scope, k.Name).WithRemedy("name it %q", k.FixedName)
	}
	if k.ValidateName != nil {
		return k.ValidateName(name)
	}
	if !ValidName.MatchString(name) {
		return problem.New(problem.Invalid, "name", "invalid %s name %.80q", k.Name, name).WithRemedy("use 1 to 64 lower-case letters, digits and hyphens")
	}
	return nil
}
