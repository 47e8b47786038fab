package keyring

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
)

var errWaiting = errors.New("waiting until every server has the cluster secret")

func (k *Keyring) current() *berthv1.Keyring { return k.cfg.Store.View().Keyring() }

func (k *Keyring) checkServers(ctx context.Context) error {
	if err := k.cfg.CheckServers(ctx, k.Fingerprint()); err != nil {
		return fmt.Errorf("%w: %w", errWaiting, err)
	}
	return nil
}

// enable starts encryption once every server can unwrap the keys. It revokes earlier signing keys,
// because they were stored in plain text.
func (k *Keyring) enable(ctx context.Context) error {
	if k.Fingerprint() == "" || k.current().Encrypts() {
		return nil
	}
	if err := k.checkServers(ctx); err != nil {
		return err
	}
	return k.update(ctx, func(ring *berthv1.Keyring) error {
		if ring.Encrypts() {
			return nil
		}
		ring.SecretFingerprint, ring.Keys = k.Fingerprint(), nil
		return k.addKey(ring)
	})
}

// PrepareJob creates the first key if a task of the job has an identity. It runs on the leader.
func (k *Keyring) PrepareJob(ctx context.Context, job *berthv1.Job) error {
	if !hasIdentity(job) {
		return nil
	}
	return k.Ensure(ctx)
}

// Rotate activates a new key and re-encrypts all variables. If the rotation is interrupted, Run
// completes it. With revoke, tokens signed by earlier keys can no longer be verified. Rotate runs
// on the leader.
func (k *Keyring) Rotate(ctx context.Context, revoke bool) error {
	err := k.update(ctx, func(ring *berthv1.Keyring) error {
		if previous := ring.Active(); previous != nil {
			previous.SigningKey, previous.VerifyUntil = nil, timestamppb.New(time.Now().Add(berthv1.MaxIdentityTTL))
		}
		if revoke {
			for _, key := range ring.GetKeys() {
				key.PublicKey, key.VerifyUntil = nil, nil
			}
		}
		return k.addKey(ring)
	})
	if err != nil {
		return err
	}
	return k.reconcile(ctx)
}

// addKey generates a key and makes it the active key of ring.
func (k *Keyring) addKey(ring *berthv1.Keyring) error {
	signer, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	key := &berthv1.KeyringKey{Id: hex.EncodeToString(random(8)), CreateTime: timestamppb.Now()}
	if key.PublicKey, err = signer.PublicKey.Bytes(); err != nil {
		return err
	}
	if key.SigningKey, err = signer.Bytes(); err != nil {
		return err
	}
	if ring.Encrypts() {
		wrappingKey, err := k.wrappingKey(ring)
		if err != nil {
			return err
		}
		if key.SigningKey, err = seal(wrappingKey, key.GetSigningKey(), signingLabel(key.GetId())); err != nil {
			return err
		}
		if key.EncryptionKey, err = seal(wrappingKey, random(32), encryptionLabel(key.GetId())); err != nil {
			return err
		}
	}
	ring.Keys = append([]*berthv1.KeyringKey{key}, ring.GetKeys()...)
	return nil
}

func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails
	return b
}

// update calls edit with a copy of the keyring, and stores the result if it differs.
func (k *Keyring) update(ctx context.Context, edit func(*berthv1.Keyring) error) error {
	if err := k.changing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer k.changing.Release(1)
	stored := k.current()
	if stored == nil {
		stored = &berthv1.Keyring{}
	}
	if err := k.CheckSecret(stored); err != nil {
		return err
	}
	next := proto.CloneOf(stored)
	if err := edit(next); err != nil || proto.Equal(next, stored) {
		return err
	}
	next.Version++
	err := controllers.Commit(ctx, k.cfg.Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_KeyringSet{KeyringSet: next} })
	if id := next.Active().GetId(); err == nil && id != stored.Active().GetId() {
		k.cfg.Log.Info("activated a new key", "key_id", id, "encrypts_variables", next.Encrypts())
	}
	return err
}
