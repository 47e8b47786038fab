package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The user table can be watched but publishes no events. Its changes hold no secrets.
var (
	usersByID       = newIndex(func(a, b *berthv1.UserRecord) int { return cmp.Compare(a.GetUser().GetId(), b.GetUser().GetId()) })
	usersByName     = newIndex(func(a, b *berthv1.User) int { return cmp.Compare(a.GetName(), b.GetName()) })
	usersByExternal = newIndex(func(a, b *berthv1.User) int {
		return cmp.Or(cmp.Compare(a.GetSource(), b.GetSource()), cmp.Compare(a.GetExternalId(), b.GetExternalId()))
	})

	userSchema = &schema{
		table: TableUsers, topic: "user",
		revised:  revisedItem((*tables).User),
		snapshot: recordsOf("user", usersByID.all, (*Tx).PutUser),
	}
)

// UserRecord returns a user together with the user's encrypted secrets, or nil.
func (t *tables) UserRecord(id string) *berthv1.UserRecord {
	return usersByID.in(t).Get(&berthv1.UserRecord{User: &berthv1.User{Id: id}})
}

// UserRecords iterates over the users and their encrypted secrets in ID order.
func (t *tables) UserRecords() iter.Seq[*berthv1.UserRecord] { return usersByID.all(t) }

// User returns a user, or nil.
func (t *tables) User(id string) *berthv1.User { return t.UserRecord(id).GetUser() }

// UserNamed returns the user with a name, or nil.
func (t *tables) UserNamed(name string) *berthv1.User {
	return usersByName.in(t).Get(&berthv1.User{Name: name})
}

// ExternalUser returns the user that a directory or an OIDC provider knows by an ID, or nil.
func (t *tables) ExternalUser(source berthv1.User_Source, externalID string) *berthv1.User {
	return usersByExternal.in(t).Get(&berthv1.User{Source: source, ExternalId: externalID})
}

// Users iterates over the users by name, from start.
func (t *tables) Users(start string) iter.Seq[*berthv1.User] {
	return from(usersByName.in(t), &berthv1.User{Name: start}, nil)
}

// PutUser stores a user. The name and any external ID must be unique.
func (tx *Tx) PutUser(r *berthv1.UserRecord) {
	before, replaced := usersByID.in(tx.tables).Set(r)
	if replaced {
		tx.unindexUser(before.GetUser())
	}
	user := r.GetUser()
	usersByName.put(tx, user)
	if user.GetExternalId() != "" {
		usersByExternal.put(tx, user)
	}
	tx.recordChange(change{table: TableUsers, key: user.GetId(), after: user, before: orNil(before.GetUser(), replaced)})
}

// DeleteUser deletes a user.
func (tx *Tx) DeleteUser(id string) {
	if before, ok := usersByID.in(tx.tables).Delete(&berthv1.UserRecord{User: &berthv1.User{Id: id}}); ok {
		tx.unindexUser(before.GetUser())
		tx.recordChange(change{table: TableUsers, key: id, before: before.GetUser()})
	}
}

func (tx *Tx) unindexUser(user *berthv1.User) {
	usersByName.in(tx.tables).Delete(user)
	usersByExternal.in(tx.tables).Delete(user)
}
