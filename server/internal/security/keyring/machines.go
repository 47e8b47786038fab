package keyring

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// machineLabel returns the label of a machine's password. It is part of the stored format.
func machineLabel(m *berthv1.Machine) string { return "BMC password " + m.GetId() }

// SealBMCPassword returns a machine's password in its stored form. Like variables, it is stored in
// plain text, without a key ID, until the cluster is secured.
func (k *Keyring) SealBMCPassword(view *state.View, m *berthv1.Machine, password string) (*berthv1.Ciphertext, error) {
	return k.sealBytes(view.Keyring(), []byte(password), machineLabel(m))
}

// sealBytes encrypts a secret with the active key, if ring has one for that.
func (k *Keyring) sealBytes(ring *berthv1.Keyring, secret []byte, label string) (*berthv1.Ciphertext, error) {
	if !ring.Encrypts() {
		return &berthv1.Ciphertext{Data: secret}, nil
	}
	id := ring.Active().GetId()
	key, err := k.unwrap(ring, ring.Active().GetEncryptionKey(), encryptionLabel(id))
	if err != nil {
		return nil, err
	}
	data, err := seal(key, secret, label)
	return &berthv1.Ciphertext{KeyId: id, Data: data}, err
}

// BMCPassword returns a machine's BMC password, decrypted with the keyring in view.
func (k *Keyring) BMCPassword(view *state.View, m *berthv1.Machine) (string, error) {
	c, ring := m.GetCredential(), view.Keyring()
	if c.GetKeyId() == "" {
		return string(c.GetData()), nil
	}
	key, err := k.unwrap(ring, ring.Key(c.GetKeyId()).GetEncryptionKey(), encryptionLabel(c.GetKeyId()))
	if err != nil {
		return "", err
	}
	password, err := open(key, c.GetData(), machineLabel(m))
	if err != nil {
		return "", problem.New(problem.Internal, "machine", "cannot decrypt the BMC password of machine %s: %w", m.GetName(), err).
			WithRemedy("set it again with berth machine enroll -update")
	}
	return string(password), nil
}

// reencryptMachine encrypts a machine's password with the active key.
func (k *Keyring) reencryptMachine(ctx context.Context, view *state.View, stored *berthv1.Machine) error {
	password, err := k.BMCPassword(view, stored)
	if err != nil {
		return err
	}
	m := proto.CloneOf(stored)
	if m.Credential, err = k.SealBMCPassword(view, m, password); err != nil {
		return err
	}
	return ignoreConflict(controllers.Commit(ctx, k.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_MachineChanged{MachineChanged: &berthv1.MachineChanged{Machine: m}}
	}))
}
