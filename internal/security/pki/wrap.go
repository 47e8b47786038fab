package pki

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/pki/transit"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// If Authority.key_service is set, the secrets in a key file are encrypted with a random key, and the
// file holds that key only in the form that the service has encrypted. A running server has the key
// in memory, so it needs the service only to start and to change the key.

// envelope is the key that encrypts the secrets in a file. It is immutable.
type envelope struct {
	service *berthv1.KeyService
	key     []byte
	wrapped string
}

// wrapCheck is the result of the last SyncWrapping.
type wrapCheck struct {
	verified time.Time
	err      error
}

// newEnvelope creates a key that the service can both wrap and unwrap. A token that may only encrypt
// would otherwise cause a file that no server can open.
func newEnvelope(ctx context.Context, service *berthv1.KeyService) (*envelope, error) {
	e := &envelope{service: service, key: NewSecret()}
	var err error
	if e.wrapped, err = transit.Encrypt(ctx, service, e.key); err != nil {
		return nil, err
	}
	key, err := transit.Decrypt(ctx, service, e.wrapped)
	if err == nil && !bytes.Equal(key, e.key) {
		err = problem.New(problem.Unavailable, "", "the key service %s decrypts its own ciphertext incorrectly", service.GetUrl())
	}
	return e, err
}

// TestKeyService returns an error unless this host can wrap and unwrap a key with a service.
func TestKeyService(ctx context.Context, service *berthv1.KeyService) error {
	_, err := newEnvelope(ctx, service)
	return err
}

// wrap encrypts the secrets in m. It does nothing if e is nil.
func (e *envelope) wrap(m *berthv1.ServerKeys) error {
	if e == nil {
		return nil
	}
	sealer, err := newSealer(e.key)
	if err != nil {
		return err
	}
	secrets, err := proto.Marshal(&berthv1.ServerKeys{Secret: m.GetSecret(), RetiredSecrets: m.GetRetiredSecrets(), StagedSecrets: m.GetStagedSecrets()})
	m.Secret, m.RetiredSecrets, m.StagedSecrets = nil, nil, nil
	m.Wrapped = &berthv1.WrappedSecrets{Service: e.service, WrappedKey: e.wrapped, Sealed: sealer.Seal(nil, nil, secrets, nil)}
	return err
}

// unwrap restores the secrets in m, and returns nil if they are not wrapped.
func unwrap(ctx context.Context, m *berthv1.ServerKeys) (*envelope, error) {
	w := m.GetWrapped()
	if w == nil {
		return nil, nil
	}
	key, err := transit.Decrypt(ctx, w.GetService(), w.GetWrappedKey())
	if err != nil {
		return nil, err
	}
	sealer, err := newSealer(key)
	if err != nil {
		return nil, err
	}
	secrets, err := sealer.Open(nil, nil, w.GetSealed(), nil)
	if err != nil || (proto.UnmarshalOptions{Merge: true}).Unmarshal(secrets, m) != nil {
		return nil, errors.New("the wrapped secrets are damaged")
	}
	return &envelope{service: w.GetService(), key: key, wrapped: w.GetWrappedKey()}, nil
}

// KeyService returns the service that should wrap the key file, or nil.
func (k *ServerKeys) KeyService() *berthv1.KeyService { return k.CA().State().GetKeyService() }

// DropKeyService turns wrapping off in keys that will start a restored cluster. It does not write the file.
func (k *ServerKeys) DropKeyService() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if next := *k.current.Load(); next.ca.State().GetKeyService() != nil {
		next.open(next.ca.ChangePolicy(func(a *berthv1.Authority) { a.KeyService = nil }))
		k.current.Store(&next)
	}
}

// SyncWrapping makes the key file match KeyService. It verifies that the server could restart now,
// and rewraps the file if the service has a newer version of its key. If the service fails, the
// file keeps its current wrapping.
func (k *ServerKeys) SyncWrapping(ctx context.Context) error {
	k.wrapping.Lock()
	defer k.wrapping.Unlock()
	service, next := k.KeyService(), (*envelope)(nil)
	var err error
	if service != nil {
		next, err = newEnvelope(ctx, service)
	}
	if old := k.current.Load().envelope; err == nil && next != nil && old != nil && proto.Equal(old.service, service) &&
		transit.KeyVersion(old.wrapped) == transit.KeyVersion(next.wrapped) {
		// This fails if the service's key was deleted and created again.
		if key, _ := transit.Decrypt(ctx, service, old.wrapped); bytes.Equal(key, old.key) {
			next = old
		}
	}
	if err == nil {
		err = k.setEnvelope(next)
	}
	check := wrapCheck{err: err}
	if err == nil {
		check.verified = time.Now()
	} else if last := k.checked.Load(); last != nil {
		check.verified = last.verified
	}
	k.checked.Store(&check)
	return err
}

func (k *ServerKeys) setEnvelope(e *envelope) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if next := *k.current.Load(); next.envelope != e {
		next.envelope = e
		k.current.Store(&next)
	}
	if err := k.save(); err != nil {
		return fmt.Errorf("cannot save the key file: %w", err)
	}
	return nil
}

// WrappingStatus describes the key file, without the server's name and ID.
func (k *ServerKeys) WrappingStatus() *berthv1.KeyFileStatus {
	status, e := &berthv1.KeyFileStatus{}, k.stored.Load().envelope
	if e != nil {
		status.Wrapped, status.KeyVersion = true, transit.KeyVersion(e.wrapped)
	}
	check := k.checked.Load()
	if check != nil && e != nil && !check.verified.IsZero() {
		status.VerifyTime = timestamppb.New(check.verified)
	}
	if check != nil && check.err != nil {
		status.Error = check.err.Error()
	} else if old := k.path + ".old"; e != nil && k.path != "" && holdsPlainSecret(old) {
		status.Error = old + " holds a cluster secret in plain text; delete it"
	}
	return status
}

func holdsPlainSecret(path string) bool {
	data, _ := os.ReadFile(path)
	m, _ := parseKeyFile(data)
	return len(m.GetSecret()) > 0
}
