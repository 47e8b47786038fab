package keyring

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func fingerprintOf(wrappingKey []byte) string {
	sum := sha256.Sum256(append([]byte("berth keyring fingerprint\x00"), wrappingKey...))
	return hex.EncodeToString(sum[:16])
}

// indexOf returns the position of the key that wraps ring, or -1.
func indexOf(keys [][]byte, ring *berthv1.Keyring) int {
	return slices.IndexFunc(keys, func(key []byte) bool { return fingerprintOf(key) == ring.GetSecretFingerprint() })
}

func (k *Keyring) wrappingKeys() (keys [][]byte, active int) {
	if k.cfg.WrappingKeys == nil {
		return nil, 0
	}
	return k.cfg.WrappingKeys()
}

// Fingerprint identifies this server's active cluster secret. It is empty if there is none.
func (k *Keyring) Fingerprint() string {
	keys, active := k.wrappingKeys()
	if keys == nil {
		return ""
	}
	return fingerprintOf(keys[active])
}

// wrappingKey returns the key that wraps ring, or nil if ring is not wrapped.
func (k *Keyring) wrappingKey(ring *berthv1.Keyring) ([]byte, error) {
	if !ring.Encrypts() {
		return nil, nil
	}
	keys, _ := k.wrappingKeys()
	if i := indexOf(keys, ring); i >= 0 {
		return keys[i], nil
	}
	return nil, problem.New(problem.Unavailable, "keyring", "this server does not have the cluster secret that encrypts the keyring").
		WithRemedy("set server.keys_file to a copy of another server's key file, and restart this server")
}

// Rewrap moves a keyring from a retired cluster secret to the active one, and re-encrypts all
// variables. The retired secret may have leaked, so Rewrap also replaces the active key and revokes
// the earlier signing keys. It runs on the leader.
func (k *Keyring) Rewrap(ctx context.Context) error {
	keys, active := k.wrappingKeys()
	err := k.update(ctx, func(ring *berthv1.Keyring) error {
		if i := indexOf(keys, ring); i < 0 || i >= active {
			return nil
		}
		for _, key := range ring.GetKeys() {
			key.SigningKey, key.PublicKey, key.VerifyUntil = nil, nil, nil
			if len(key.GetEncryptionKey()) == 0 {
				continue
			}
			plain, err := k.unwrap(ring, key.GetEncryptionKey(), encryptionLabel(key.GetId()))
			if err != nil {
				return err
			}
			if key.EncryptionKey, err = seal(keys[active], plain, encryptionLabel(key.GetId())); err != nil {
				return err
			}
		}
		ring.PreviousSecretFingerprint, ring.SecretFingerprint = ring.GetSecretFingerprint(), fingerprintOf(keys[active])
		return k.addKey(ring)
	})
	reconcileErr := k.reconcile(ctx)
	return cmp.Or(err, reconcileErr)
}
