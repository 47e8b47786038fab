package resource

import (
	"cmp"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Variable is a resource's use of a variable.
type Variable struct {
	// Namespace may be empty in a declaration, for the resource's own.
	Namespace, Name string
	// Key names an item that stored data is encrypted with, or is empty.
	Key string
	// OnNodes is set if the agents in the resource's status read the variable.
	OnNodes bool
}

// Reads implements Definition.
func (k *Kind[T]) Reads(r *berthv1.Resource) (all []Variable) {
	if k.Variables == nil {
		return nil
	}
	for _, v := range k.Variables(k.Spec(r)) {
		if v.Namespace = cmp.Or(v.Namespace, r.GetNamespace()); v.Name != "" {
			all = append(all, v)
		}
	}
	return all
}

// VariablesOf returns the variables that a resource, which may be nil, names in its spec.
func VariablesOf(r *berthv1.Resource) []Variable {
	if kind := Lookup(r.GetKind()); kind != nil {
		return kind.Reads(r)
	}
	return nil
}

// VariableAt returns the variable that "NAMESPACE/NAME" names. It has no name if text is empty.
func VariableAt(text string) Variable {
	namespace, name, _ := strings.Cut(text, "/")
	return Variable{Namespace: namespace, Name: name}
}

// Credentials is Kind.Variables for a spec with the field credentials.
func Credentials[T interface{ GetCredentials() string }](spec T) []Variable {
	return []Variable{VariableAt(spec.GetCredentials())}
}
