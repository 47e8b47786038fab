package state

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// The keyring table has at most one item, and publishes no events.
var (
	keyrings = newIndex(func(_, _ *berthv1.Keyring) int { return 0 })

	keyringSchema = &schema{
		table: TableKeyring, topic: "keyring",
		snapshot: recordsOf("keyring", keyrings.all, (*Tx).PutKeyring),
	}
)

// Keyring returns the keyring, or nil.
func (t *tables) Keyring() *berthv1.Keyring { return keyrings.in(t).Get(nil) }

// PutKeyring replaces the keyring.
func (tx *Tx) PutKeyring(k *berthv1.Keyring) {
	before, replaced := keyrings.in(tx.tables).Set(k)
	tx.recordChange(change{table: TableKeyring, after: k, before: orNil(before, replaced)})
}
