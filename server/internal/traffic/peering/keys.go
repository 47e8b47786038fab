package peering

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/hex"
	"errors"

	"github.com/berthd/berth/internal/security/pki/certs"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
)

// Each side of a peering has a key, and pins the other's. The keys are independent of every CA, so a link
// recovers however long it was down, and then delivers the current bundle.

// keyNamespace cannot be deleted.
const keyNamespace = "default"

var errNoKey = errors.New("the peering has no key")

// keyVariable names a generated variable, which the keyring encrypts and the API hides.
func keyVariable(region string) string { return "@peering/" + region }

// credentials authenticate this cluster to one peer.
type credentials struct {
	key ed25519.PrivateKey
	// secret is that of the token with which this cluster has joined.
	secret []byte
}

func (c credentials) public() ed25519.PublicKey { return c.key.Public().(ed25519.PublicKey) }

// createKey replaces a peering's credentials.
func (m *Manager) createKey(ctx context.Context, region string, secret []byte) (credentials, error) {
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return credentials{}, err
	}
	v := &berthv1.Variable{Namespace: keyNamespace, Name: keyVariable(region), Items: map[string]string{
		"seed": hex.EncodeToString(key.Seed()), "secret": hex.EncodeToString(secret),
	}}
	return credentials{key, secret}, m.cfg.Keys.Write(ctx, v, func(stored *berthv1.Variable) error {
		return controllers.Commit(ctx, m.cfg.Propose, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_VariableSet{VariableSet: &berthv1.VariableSet{Variable: stored}}
		})
	})
}

func (m *Manager) loadKey(region string) (credentials, error) {
	view := m.cfg.Store.View()
	v, err := m.cfg.Keys.Decrypt(view, view.Variable(keyNamespace, keyVariable(region)))
	if err != nil {
		return credentials{}, err
	}
	seed, _ := hex.DecodeString(v.GetItems()["seed"])
	if len(seed) != ed25519.SeedSize {
		return credentials{}, errNoKey
	}
	secret, err := hex.DecodeString(v.GetItems()["secret"])
	return credentials{ed25519.NewKeyFromSeed(seed), secret}, err
}

func (m *Manager) deleteKey(ctx context.Context, region string) error {
	if m.cfg.Store.View().Variable(keyNamespace, keyVariable(region)) == nil {
		return nil
	}
	return controllers.Commit(ctx, m.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_VariableDeleted{VariableDeleted: &berthv1.VariableDeleted{Namespace: keyNamespace, Name: keyVariable(region)}}
	})
}

// certificate wraps the key for TLS. The peer checks only the key.
func (c credentials) certificate() (*tls.Certificate, error) {
	certificate, err := certs.SelfSigned(c.key)
	return &certificate, err
}

// keyOf returns the key whose possession the other side of a connection has proved, or nil.
func keyOf(s tls.ConnectionState) ed25519.PublicKey {
	if len(s.PeerCertificates) == 0 {
		return nil
	}
	key, _ := s.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	return key
}
