// Package pki implements a cluster's certificate authority, its join tokens, and the key files of
// servers and nodes. Package server/internal/security/trust decides who gets a certificate.
package pki

import (
	"cmp"
	"crypto"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/pki/certs"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	caLifetime = 10 * 365 * 24 * time.Hour
	// clockSkew is how far certificates are backdated.
	clockSkew = time.Hour
	// maxChain is the maximum number of CA certificates sent in a handshake. It limits how many
	// rotations a client with an old CA file can tolerate.
	maxChain = 6
)

// CA is one immutable version of the certificate authority, with its key unsealed.
type CA struct {
	state  *berthv1.Authority
	roots  roots
	key    crypto.Signer
	sealer cipher.AEAD
}

func derive(secret []byte, purpose string) []byte {
	key, err := hkdf.Key(sha256.New, secret, nil, "berth "+purpose, 32)
	if err != nil {
		panic(err) // only for invalid lengths
	}
	return key
}

func newSealer(secret []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(derive(secret, "ca key"))
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// newAuthority creates a self-signed CA. A non-nil parent cross-signs the new CA, so that clients
// that trust only the parent accept the new certificates.
func newAuthority(sealer cipher.AEAD, parent *tls.Certificate) (*berthv1.Authority, error) {
	key, err := certs.NewKey()
	if err != nil {
		return nil, err
	}
	template := x509.Certificate{
		Subject: pkix.Name{CommonName: "Berth CA " + rand.Text()[:8]}, NotBefore: time.Now().Add(-clockSkew), NotAfter: time.Now().Add(caLifetime),
	}
	root, err := certs.Root(template, key)
	if err != nil {
		return nil, err
	}
	chain := [][]byte{root.Raw}
	if parent != nil {
		signer, _ := parent.PrivateKey.(crypto.Signer) // package tls loads only signers
		cross, err := certs.Issuer{Cert: parent.Leaf, Key: signer}.CrossSign(template, key.Public())
		if err != nil {
			return nil, err
		}
		chain = append([][]byte{cross.Raw}, parent.Certificate[:min(len(parent.Certificate), maxChain-1)]...)
	}
	der, err := x509.MarshalECPrivateKey(key)
	return &berthv1.Authority{Version: 1, Roots: [][]byte{root.Raw}, Chain: chain, SealedKey: sealer.Seal(nil, nil, der, root.Raw)}, err
}

func openCA(sealer cipher.AEAD, state *berthv1.Authority) (*CA, error) {
	trusted, err := parseRoots(state.GetRoots())
	if err != nil {
		return nil, err
	}
	der, err := sealer.Open(nil, nil, state.GetSealedKey(), trusted[0].Raw)
	if err != nil {
		return nil, errors.New("the CA key is damaged or was encrypted by another cluster")
	}
	key, err := x509.ParseECPrivateKey(der)
	if err != nil {
		return nil, fmt.Errorf("malformed CA key: %w", err)
	}
	return &CA{state: state, roots: trusted, key: key, sealer: sealer}, nil
}

// State returns the replicated form of the CA.
func (c *CA) State() *berthv1.Authority { return c.state }

// Fingerprint identifies the active CA.
func (c *CA) Fingerprint() string { return fingerprint(c.roots[0]) }

func fingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:])
}

// Expires returns when the active CA expires.
func (c *CA) Expires() time.Time { return c.roots[0].NotAfter }

// Rotating reports whether the previous CA is still trusted.
func (c *CA) Rotating() bool { return len(c.roots) > 1 }

// PEM returns the trusted CA certificates.
func (c *CA) PEM() []byte { return certs.PEM(c.roots...) }

// Rotate returns the next version, in which a new CA is active and the current one is still trusted.
func (c *CA) Rotate() (*berthv1.Authority, error) { return c.rotate(c.sealer) }

// RotateSecret is like Rotate, but seals the new CA with another cluster secret. Servers that have
// staged that secret switch to it when they adopt the result.
func (c *CA) RotateSecret(secret []byte) (*berthv1.Authority, error) {
	sealer, err := newSealer(secret)
	if err != nil {
		return nil, err
	}
	next, err := c.rotate(sealer)
	if err == nil {
		next.SecretRotations++
	}
	return next, err
}

func (c *CA) rotate(sealer cipher.AEAD) (*berthv1.Authority, error) {
	created, err := newAuthority(sealer, &tls.Certificate{Certificate: c.state.GetChain(), Leaf: c.roots[0], PrivateKey: c.key})
	if err != nil {
		return nil, err
	}
	next := proto.CloneOf(c.state)
	next.Version++
	next.Roots, next.Chain, next.SealedKey = append(created.Roots, c.roots[0].Raw), created.GetChain(), created.GetSealedKey()
	return next, nil
}

// ChangePolicy returns the next version of the security settings. Certificates are not affected.
func (c *CA) ChangePolicy(edit func(*berthv1.Authority)) *berthv1.Authority {
	next := proto.CloneOf(c.state)
	next.PolicyVersion++
	edit(next)
	return next
}

// Revoked reports whether the server with this ID was revoked.
func (c *CA) Revoked(serverID string) bool {
	return slices.ContainsFunc(c.state.GetRevokedServers(), func(s *berthv1.ServerRef) bool { return s.GetId() == serverID })
}

// precedes reports whether state is a later version than c.
func (c *CA) precedes(state *berthv1.Authority) bool {
	return cmp.Or(cmp.Compare(c.state.GetVersion(), state.GetVersion()), cmp.Compare(c.state.GetPolicyVersion(), state.GetPolicyVersion())) < 0
}

// FinishRotation returns the next version, which trusts only the active CA.
func (c *CA) FinishRotation() *berthv1.Authority {
	next := proto.CloneOf(c.state)
	next.Version, next.Roots = next.GetVersion()+1, next.GetRoots()[:1]
	return next
}
