package keyring

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	reconcileInterval = 10 * time.Second
	maxBackoff        = time.Second
	maxInFlight       = 32 // concurrent re-encryptions, which share log syncs
)

// Run enables encryption, completes rotations and deletes unused keys until ctx is cancelled. It
// runs on the leader.
func (k *Keyring) Run(ctx context.Context) {
	c := controller.Controller[struct{}]{
		Name: "keyring", Log: k.cfg.Log, MaxBackoff: maxBackoff, Sources: []controller.Source[struct{}]{controller.Once},
		Reconcile: func(ctx context.Context, _ struct{}) (time.Duration, error) {
			enableErr, rewrapErr := k.enable(ctx), k.Rewrap(ctx) // independent steps
			if err := cmp.Or(enableErr, rewrapErr); err != nil {
				return 0, fmt.Errorf("cannot encrypt all variables yet: %w", err)
			}
			return reconcileInterval, nil
		},
	}
	c.Run(ctx)
}

func (k *Keyring) reconcile(ctx context.Context) error {
	encryptErr, pruneErr := k.reencrypt(ctx), ignoreConflict(k.update(ctx, k.prune)) // prune keeps the keys in use
	return cmp.Or(encryptErr, pruneErr)
}

// reencrypt encrypts every variable, BMC password, volume key and user's secrets with the active key.
func (k *Keyring) reencrypt(ctx context.Context) error {
	view := k.cfg.Store.View()
	ring := view.Keyring()
	if !ring.Encrypts() {
		return nil
	}
	var group errgroup.Group
	group.SetLimit(maxInFlight)
	for stored := range view.VariablesFrom("", "") {
		if stored.GetEncrypted().GetKeyId() == ring.Active().GetId() || ctx.Err() != nil {
			continue
		}
		group.Go(func() error {
			v, err := k.Decrypt(view, stored)
			if err != nil {
				return err
			}
			if v, err = k.encrypt(ring, v); err != nil {
				return err
			}
			return ignoreConflict(controllers.Commit(ctx, k.cfg.Propose, func(e *berthv1.LogEntry) {
				e.Fact = &berthv1.LogEntry_VariableReencrypted{VariableReencrypted: v}
			}))
		})
	}
	for m := range view.Machines("") {
		if m.GetCredential().GetKeyId() != ring.Active().GetId() && ctx.Err() == nil {
			group.Go(func() error { return k.reencryptMachine(ctx, view, m) })
		}
	}
	for v := range view.Volumes("") {
		if c := volumerules.Key(v); c != nil && c.GetKeyId() != ring.Active().GetId() && ctx.Err() == nil {
			group.Go(func() error { return k.reencryptVolume(ctx, view, v) })
		}
	}
	for r := range view.UserRecords() {
		if c := r.GetSecrets(); c != nil && c.GetKeyId() != ring.Active().GetId() && ctx.Err() == nil {
			group.Go(func() error { return k.reencryptUser(ctx, view, r) })
		}
	}
	return cmp.Or(group.Wait(), ctx.Err())
}

// prune deletes the parts of inactive keys that are no longer needed.
func (k *Keyring) prune(ring *berthv1.Keyring) error {
	if len(ring.GetKeys()) < 2 {
		return nil
	}
	used := usage(k.cfg.Store.View())
	for _, key := range ring.GetKeys()[1:] {
		if used[key.GetId()] == 0 {
			key.EncryptionKey = nil
		}
		if time.Now().After(key.GetVerifyUntil().AsTime()) {
			key.PublicKey, key.VerifyUntil = nil, nil
		}
	}
	ring.Keys = slices.DeleteFunc(ring.GetKeys(), func(key *berthv1.KeyringKey) bool {
		return len(key.GetEncryptionKey())+len(key.GetPublicKey()) == 0
	})
	return nil
}

// ignoreConflict drops the error of a race with another write. The next pass sees the new state.
func ignoreConflict(err error) error {
	if problem.Is(err, problem.Conflict) {
		return nil
	}
	return err
}
