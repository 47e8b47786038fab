package keyring

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// volumeLabel returns the label of a volume's key. It is part of the stored format.
func volumeLabel(v *berthv1.Volume) string { return "volume key " + v.GetState().GetId() }

// SealVolumeKey returns a volume's key in its stored form, and generates the key if it is nil. Like
// variables, the key is stored in plain text until the cluster is secured. It runs on the leader.
func (k *Keyring) SealVolumeKey(ctx context.Context, v *berthv1.Volume, key []byte) ([]byte, error) {
	if err := k.enable(ctx); err != nil && !errors.Is(err, errWaiting) {
		return nil, err
	}
	if key == nil {
		key = random(32)
	}
	c, err := k.sealBytes(k.current(), key, volumeLabel(v))
	if err != nil {
		return nil, err
	}
	return proto.Marshal(c)
}

// VolumeKey returns a volume's key, or nil if it has none.
func (k *Keyring) VolumeKey(view *state.View, v *berthv1.Volume) ([]byte, error) {
	c, ring := volumerules.Key(v), view.Keyring()
	if c.GetKeyId() == "" {
		return c.GetData(), nil
	}
	key, err := k.unwrap(ring, ring.Key(c.GetKeyId()).GetEncryptionKey(), encryptionLabel(c.GetKeyId()))
	if err != nil {
		return nil, err
	}
	if key, err = open(key, c.GetData(), volumeLabel(v)); err != nil {
		return nil, problem.New(problem.Internal, "volume", "cannot decrypt the key of volume %s: %w", v.GetName(), err)
	}
	return key, nil
}

// reencryptVolume encrypts a volume's key with the active key.
func (k *Keyring) reencryptVolume(ctx context.Context, view *state.View, stored *berthv1.Volume) error {
	key, err := k.VolumeKey(view, stored)
	if err != nil {
		return err
	}
	v := proto.CloneOf(stored)
	if v.State.SealedKey, err = k.SealVolumeKey(ctx, v, key); err != nil {
		return err
	}
	return ignoreConflict(controllers.Commit(ctx, k.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_PoolVolumeChanged{PoolVolumeChanged: &berthv1.PoolVolumeChanged{Volume: v, CheckRevision: stored.GetModifyRevision()}}
	}))
}
