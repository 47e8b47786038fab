package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	variablesByName = newIndex(compareVariables)

	variableSchema = &schema{
		table: TableVariables, topic: "variable", scope: ScopeNamespace, namespacedKey: true,
		revised:  revisedInNamespace((*tables).Variable),
		snapshot: recordsOf("variable", variablesByName.all, (*Tx).PutVariable),
	}
)

func compareVariables(a, b *berthv1.Variable) int {
	return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
}

// Variable returns a variable, or nil.
func (t *tables) Variable(namespace, name string) *berthv1.Variable {
	return variablesByName.in(t).Get(&berthv1.Variable{Namespace: namespace, Name: name})
}

// Variables iterates over the variables of a namespace by name, from start.
func (t *tables) Variables(namespace, start string) iter.Seq[*berthv1.Variable] {
	return from(variablesByName.in(t), &berthv1.Variable{Namespace: namespace, Name: start}, func(v *berthv1.Variable) bool {
		return v.GetNamespace() == namespace
	})
}

// VariablesFrom iterates over all variables by namespace and name, from the given position.
func (t *tables) VariablesFrom(namespace, name string) iter.Seq[*berthv1.Variable] {
	return from(variablesByName.in(t), &berthv1.Variable{Namespace: namespace, Name: name}, nil)
}

// PutVariable stores a variable.
func (tx *Tx) PutVariable(v *berthv1.Variable) {
	before, replaced := variablesByName.in(tx.tables).Set(v)
	tx.recordChange(change{table: TableVariables, namespace: v.GetNamespace(), key: v.GetName(), after: v, before: orNil(before, replaced)})
}

// DeleteVariable deletes a variable.
func (tx *Tx) DeleteVariable(namespace, name string) {
	if before, ok := variablesByName.in(tx.tables).Delete(&berthv1.Variable{Namespace: namespace, Name: name}); ok {
		tx.recordChange(change{table: TableVariables, namespace: namespace, key: name, before: before})
	}
}
