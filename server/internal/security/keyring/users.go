package keyring

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// userLabel returns the label of a user's secrets. It is part of the stored format.
func userLabel(u *berthv1.User) string { return "user secrets " + u.GetId() }

// SealUser returns a user's stored form. Like variables, the secrets are stored in plain text until
// the cluster is secured. It runs on the leader.
func (k *Keyring) SealUser(ctx context.Context, u *berthv1.User, secrets *berthv1.UserSecrets) (*berthv1.UserRecord, error) {
	data, err := proto.Marshal(secrets)
	if err != nil || len(data) == 0 {
		return &berthv1.UserRecord{User: u}, err
	}
	if err := k.enable(ctx); err != nil && !errors.Is(err, errWaiting) {
		return nil, err
	}
	c, err := k.sealBytes(k.current(), data, userLabel(u))
	return &berthv1.UserRecord{User: u, Secrets: c}, err
}

// UserSecrets returns the secrets of a record, which may be nil.
func (k *Keyring) UserSecrets(view *state.View, r *berthv1.UserRecord) (*berthv1.UserSecrets, error) {
	data, ring, secrets := r.GetSecrets().GetData(), view.Keyring(), &berthv1.UserSecrets{}
	if id := r.GetSecrets().GetKeyId(); id != "" {
		key, err := k.unwrap(ring, ring.Key(id).GetEncryptionKey(), encryptionLabel(id))
		if err != nil {
			return nil, err
		}
		if data, err = open(key, data, userLabel(r.GetUser())); err != nil {
			return nil, problem.New(problem.Internal, "user", "cannot decrypt the credentials of user %q: %w", r.GetUser().GetName(), err)
		}
	}
	return secrets, proto.Unmarshal(data, secrets)
}

// ResealUser returns the secrets of a user in one state, encrypted with the keyring of another.
func (k *Keyring) ResealUser(from, to *state.View, r *berthv1.UserRecord) (*berthv1.Ciphertext, error) {
	secrets, err := k.UserSecrets(from, r)
	if err != nil {
		return nil, err
	}
	data, err := proto.Marshal(secrets)
	if err != nil || len(data) == 0 {
		return nil, err
	}
	return k.sealBytes(to.Keyring(), data, userLabel(r.GetUser()))
}

// reencryptUser encrypts a user's secrets with the active key.
func (k *Keyring) reencryptUser(ctx context.Context, view *state.View, stored *berthv1.UserRecord) error {
	secrets, err := k.UserSecrets(view, stored)
	if err != nil {
		return err
	}
	record, err := k.SealUser(ctx, stored.GetUser(), secrets)
	if err != nil {
		return err
	}
	return ignoreConflict(controllers.Commit(ctx, k.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_UserChanged{UserChanged: &berthv1.UserChanged{Record: record}}
	}))
}
