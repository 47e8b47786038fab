// Package restored keeps a snapshot restore from giving back access that was taken away after the snapshot.
//
// If the running cluster has continued from the snapshot, a credential or a role survives only where both states have it.
// Otherwise later revocations are unknown, and the snapshot's credentials are disabled until an administrator confirms them.
package restored

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Reseal returns the secrets of a user in one state, encrypted with the keyring of another.
type Reseal func(from, to *state.View, user *berthv1.UserRecord) (*berthv1.Ciphertext, error)

// Continues reports whether the running cluster knows what has happened since a snapshot. Revisions keep rising over a
// restore, so they alone do not show that: restoring an older snapshot abandons the history that a newer one belongs to.
func Continues(live, snapshot *state.View) bool {
	all, shared := live.Restores(), snapshot.Restores()
	if live.ClusterID() != snapshot.ClusterID() || len(all) < len(shared) || !slices.Equal(all[:len(shared)], shared) {
		return false
	}
	if len(all) > len(shared) {
		return snapshot.Revision() <= all[len(shared)]
	}
	return snapshot.Revision() <= live.Revision()
}

// Amend changes the credentials of a snapshot before it replaces the state live, which is empty for a new cluster.
func Amend(snapshot *state.Store, live *state.View, reseal Reseal, now time.Time) (err error) {
	old := snapshot.View()
	snapshot.Update(old.Revision(), now, func(tx *state.Tx) {
		if Continues(live, old) {
			err = narrow(tx, old, live, reseal)
		} else {
			disable(tx, old, now)
			keepLaterNodes(tx, old, live)
		}
		tx.RecordRestore()
		// The administrator who restores the snapshot must not be locked out. These tokens prove root on a server's host.
		for t := range live.Tokens("") {
			if t.GetCreatedBy() == "host" && t.ActiveAt(now) && old.Token(t.GetId()).GetRevokeTime() == nil {
				tx.PutToken(edited(t, func(t *berthv1.Token) { t.CreateRevision, t.ModifyRevision = old.Revision(), old.Revision() }))
			}
		}
	})
	return err
}

// disable marks the credentials that work in a snapshot as unconfirmed. It deletes logins and join tokens,
// which are easier to replace than to review.
func disable(tx *state.Tx, old *state.View, now time.Time) {
	for t := range old.Tokens("") {
		if t.GetLogin() {
			tx.DeleteToken(t.GetId())
		} else if t.ActiveAt(now) {
			tx.PutToken(edited(t, func(t *berthv1.Token) { t.Unconfirmed = true }))
		}
	}
	for r := range old.UserRecords() {
		tx.PutUser(edited(r, func(r *berthv1.UserRecord) { r.User.Unconfirmed = true }))
	}
	for c := range old.NodeCertificates() {
		if !c.GetRevoked() {
			tx.PutNodeCertificate(edited(c, func(c *berthv1.NodeCertificate) { c.Unconfirmed = true }))
		}
	}
	for t := range old.JoinTokens() {
		tx.DeleteJoinToken(t.GetId())
	}
	for _, r := range activePeerings(old) {
		disablePeering(tx, r)
	}
}

// keepLaterNodes keeps the joins and revocations that the running cluster has, and the snapshot lacks.
func keepLaterNodes(tx *state.Tx, old, live *state.View) {
	for c := range live.NodeCertificates() {
		if c.GetJoinTime().AsTime().After(old.NodeCertificate(c.GetNodeId()).GetJoinTime().AsTime()) {
			tx.PutNodeCertificate(c)
		}
	}
}

// edited returns a changed copy of m.
func edited[T proto.Message](m T, edit func(T)) T {
	m = proto.CloneOf(m)
	edit(m)
	return m
}

// common returns the items of a that are also in b.
func common(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(item string) bool { return !slices.Contains(b, item) })
}

// without returns the items of a that are not in b.
func without(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(item string) bool { return slices.Contains(b, item) })
}
