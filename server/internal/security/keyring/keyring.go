// Package keyring encrypts variables and signs workload identities.
//
// The keys are part of the replicated state, wrapped with a key derived from the cluster secret.
// The secret is a file on each server and never enters the log, so the secret and any one snapshot
// are enough to read that snapshot's variables. Without a secret, variables and the signing key are
// stored in plain text.
package keyring

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"log/slog"

	"golang.org/x/sync/semaphore"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

// Config configures a Keyring.
type Config struct {
	Store   *state.Store
	Propose func(context.Context, *berthv1.LogEntry) (fsm.Result, error)
	Log     *slog.Logger
	// WrappingKeys returns the AES-256 keys derived from the cluster secrets, oldest first, and the
	// index of the active one. It is nil if there is no secret.
	WrappingKeys func() (keys [][]byte, active int)
	// CheckServers returns an error unless all other servers have the secret with this
	// fingerprint. It is required with WrappingKeys.
	CheckServers func(ctx context.Context, fingerprint string) error
	// Issuer is the iss claim of identity tokens. Default: spiffe://CLUSTER_ID.
	Issuer string
}

// Keyring is one server's access to the keys. It is safe for concurrent use.
type Keyring struct {
	cfg      Config
	changing *semaphore.Weighted // serializes this server's changes to the keyring
}

// New returns a Keyring.
func New(cfg Config) *Keyring { return &Keyring{cfg: cfg, changing: semaphore.NewWeighted(1)} }

// CheckRestore returns an error unless this server can decrypt every variable of a snapshot.
func (k *Keyring) CheckRestore(snapshot *state.View) error {
	if k.CheckSecret(snapshot.Keyring()) != nil {
		return problem.New(problem.Invalid, "snapshot", "the snapshot's variables are encrypted with a different cluster secret").
			WithRemedy("nothing was changed; on a new server, run `berth cluster init -from-backup FILE` with the passphrase or the original key file")
	}
	for v := range snapshot.VariablesFrom("", "") {
		if _, err := k.Decrypt(snapshot, v); err != nil {
			return err
		}
	}
	return nil
}

// CheckSecret returns an error unless this server can unwrap the keys of ring.
func (k *Keyring) CheckSecret(ring *berthv1.Keyring) error {
	_, err := k.wrappingKey(ring)
	return err
}

// unwrap returns the plain text of one part of a key.
func (k *Keyring) unwrap(ring *berthv1.Keyring, wrapped []byte, label string) ([]byte, error) {
	if !ring.Encrypts() {
		return wrapped, nil
	}
	wrappingKey, err := k.wrappingKey(ring)
	if err != nil {
		return nil, err
	}
	key, err := open(wrappingKey, wrapped, label)
	if err != nil {
		return nil, problem.New(problem.Internal, "keyring", "cannot unwrap %s: %w", label, err)
	}
	return key, nil
}

// Labels are authenticated with the data, and are therefore part of the stored format.
func encryptionLabel(id string) string { return "encryption key " + id }
func signingLabel(id string) string    { return "signing key " + id }

func variableLabel(v *berthv1.Variable) string {
	return "variable " + v.GetNamespace() + "/" + v.GetName()
}

func seal(key, plaintext []byte, label string) ([]byte, error) {
	aead, err := newAEAD(key)
	if err != nil {
		return nil, err
	}
	return aead.Seal(nil, nil, plaintext, []byte(label)), nil
}

func open(key, ciphertext []byte, label string) ([]byte, error) {
	aead, err := newAEAD(key)
	if err != nil {
		return nil, err
	}
	return aead.Open(nil, nil, ciphertext, []byte(label))
}

func newAEAD(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
