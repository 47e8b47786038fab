package keyring

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Ensure creates the first key, unless there is one. It runs on the leader.
func (k *Keyring) Ensure(ctx context.Context) error {
	if k.current() != nil {
		return nil
	}
	return k.update(ctx, func(ring *berthv1.Keyring) error {
		if ring.Active() != nil {
			return nil
		}
		return k.addKey(ring)
	})
}

// Derive returns 32 secret bytes for a purpose, and the ID of the active key that they come from.
// They are the same on every server, and change when the keyring is rotated.
func (k *Keyring) Derive(view *state.View, purpose string) (secret []byte, id string, err error) {
	ring := view.Keyring()
	if id = ring.Active().GetId(); id == "" {
		return nil, "", problem.New(problem.Unavailable, "keyring", "the keyring has no key yet")
	}
	key, err := k.unwrap(ring, ring.Active().GetSigningKey(), signingLabel(id))
	if err != nil {
		return nil, "", err
	}
	secret, err = hkdf.Key(sha256.New, key, nil, purpose, 32)
	return secret, id, err
}
