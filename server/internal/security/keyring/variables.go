package keyring

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Write calls propose with v in its stored form. It retries if a rotation deleted the key in the
// meantime. It runs on the leader.
func (k *Keyring) Write(ctx context.Context, v *berthv1.Variable, propose func(stored *berthv1.Variable) error) error {
	// The first write to a new cluster can precede Run. A cluster that is partly secured keeps
	// accepting writes, which Run encrypts later.
	if err := k.enable(ctx); err != nil && !errors.Is(err, errWaiting) {
		return err
	}
	for {
		ring := k.current()
		stored, err := k.encrypt(ring, v)
		if err != nil {
			return err
		}
		if err = propose(stored); !problem.Is(err, problem.Conflict) || k.current() == ring {
			return err
		}
	}
}

func (k *Keyring) encrypt(ring *berthv1.Keyring, v *berthv1.Variable) (*berthv1.Variable, error) {
	if !ring.Encrypts() {
		return v, nil
	}
	id := ring.Active().GetId()
	key, err := k.unwrap(ring, ring.Active().GetEncryptionKey(), encryptionLabel(id))
	if err != nil {
		return nil, err
	}
	plaintext, err := proto.Marshal(&berthv1.Variable{Items: v.GetItems()})
	if err != nil {
		return nil, err
	}
	data, err := seal(key, plaintext, variableLabel(v))
	if err != nil {
		return nil, err
	}
	stored := Metadata(v)
	stored.Encrypted = &berthv1.Ciphertext{KeyId: id, Data: data}
	return stored, nil
}

// Decrypt returns a stored variable with its items, decrypted with the keyring in view. It returns
// nil if stored is nil.
func (k *Keyring) Decrypt(view *state.View, stored *berthv1.Variable) (*berthv1.Variable, error) {
	c, ring := stored.GetEncrypted(), view.Keyring()
	if c == nil {
		return stored, nil
	}
	key, err := k.unwrap(ring, ring.Key(c.GetKeyId()).GetEncryptionKey(), encryptionLabel(c.GetKeyId()))
	if err != nil {
		return nil, err
	}
	v := Metadata(stored)
	plaintext, err := open(key, c.GetData(), variableLabel(stored))
	if err == nil {
		err = proto.UnmarshalOptions{Merge: true}.Unmarshal(plaintext, v)
	}
	if err != nil {
		return nil, problem.New(problem.Internal, "variable", "cannot decrypt %s: %w", variableLabel(stored), err).
			WithRemedy("write the variable again, or delete it")
	}
	return v, nil
}

// Metadata returns a copy of v without its items and ciphertext.
func Metadata(v *berthv1.Variable) *berthv1.Variable {
	v = proto.CloneOf(v)
	v.Items, v.Encrypted = nil, nil
	return v
}

// usage counts the variables and other secrets by the ID of their key, which is empty for plain text.
func usage(view *state.View) map[string]uint32 {
	counts := map[string]uint32{}
	for v := range view.VariablesFrom("", "") {
		counts[v.GetEncrypted().GetKeyId()]++
	}
	for m := range view.Machines("") {
		counts[m.GetCredential().GetKeyId()]++
	}
	for v := range view.Volumes("") {
		if c := volumerules.Key(v); c != nil {
			counts[c.GetKeyId()]++
		}
	}
	for r := range view.UserRecords() {
		if c := r.GetSecrets(); c != nil {
			counts[c.GetKeyId()]++
		}
	}
	for job := range view.Jobs("", "") {
		if c := job.GetSlurm().GetSecrets().GetEncrypted(); c != nil {
			counts[c.GetKeyId()]++
		}
	}
	return counts
}

// Status describes the keyring.
func (k *Keyring) Status(ctx context.Context) *berthv1.KeyringStatus {
	view := k.cfg.Store.View()
	ring, used := view.Keyring(), usage(view)
	status := &berthv1.KeyringStatus{Encrypted: ring.Encrypts(), UnencryptedVariables: used[""]}
	for i, key := range ring.GetKeys() {
		status.Keys = append(status.Keys, &berthv1.KeyStatus{
			Id: key.GetId(), CreateTime: key.GetCreateTime(), Active: i == 0, Variables: used[key.GetId()], VerifyUntil: key.GetVerifyUntil(),
		})
	}
	switch {
	case ring.Encrypts():
	case k.Fingerprint() == "":
		status.Reason = "the cluster is not secured (see berth cluster init)"
	default:
		status.Reason = "the first key is being created"
		if err := k.checkServers(ctx); err != nil {
			status.Reason = err.Error()
		}
	}
	return status
}
