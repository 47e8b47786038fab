package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The table of deleted namespaces has one permanent item per name. It cannot be watched.
var (
	deletedNamespaces = newIndex(func(a, b *berthv1.DeletedNamespace) int { return cmp.Compare(a.GetName(), b.GetName()) })

	deletedNamespaceSchema = &schema{snapshot: recordsOf("deleted_namespace", deletedNamespaces.all, (*Tx).PutDeletedNamespace)}
)

// DeletedNamespace returns the record of the deleted namespaces with a name, or nil. A new namespace
// may have that name.
func (t *tables) DeletedNamespace(name string) *berthv1.DeletedNamespace {
	return deletedNamespaces.in(t).Get(&berthv1.DeletedNamespace{Name: name})
}

// DeletedNamespaces returns the records of all deleted namespaces, ordered by name.
func (t *tables) DeletedNamespaces() iter.Seq[*berthv1.DeletedNamespace] {
	return deletedNamespaces.all(t)
}

// PutDeletedNamespace stores the record of a deleted namespace.
func (tx *Tx) PutDeletedNamespace(d *berthv1.DeletedNamespace) { deletedNamespaces.put(tx, d) }

// SuccessorID returns the ID of a namespace that has the name of a deleted one, and otherwise "".
func (t *tables) SuccessorID(name string) string {
	if t.DeletedNamespace(name) == nil {
		return ""
	}
	return t.NamespaceID(name)
}
