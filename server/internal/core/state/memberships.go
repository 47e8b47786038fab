package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Membership is a member's role in a namespace.
type Membership struct{ Kind, ID, Namespace, Role string }

// membershipsByMember follows from the members of the namespaces.
var membershipsByMember = newIndex(func(a, b Membership) int {
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID), cmp.Compare(a.Namespace, b.Namespace))
})

// Memberships iterates over the roles of a user, a group or a service account, by namespace.
func (t *tables) Memberships(kind, id string) iter.Seq[Membership] {
	return from(membershipsByMember.in(t), Membership{Kind: kind, ID: id}, func(m Membership) bool { return m.Kind == kind && m.ID == id })
}

// indexMembers replaces the members of one version of a namespace with those of the next. Either may be nil.
func (tx *Tx) indexMembers(before, after *berthv1.Namespace) {
	for _, m := range before.GetMembers() {
		membershipsByMember.in(tx.tables).Delete(Membership{Kind: m.GetKind(), ID: m.GetId(), Namespace: before.GetName()})
	}
	for _, m := range after.GetMembers() {
		membershipsByMember.put(tx, Membership{m.GetKind(), m.GetId(), after.GetName(), m.GetRole()})
	}
}
