// Package pki implements a cluster's certificate authority, its join tokens, and the key files of
// servers and nodes. Package server/internal/trust decides who gets a certificate.
package pki

import (
	"crypto"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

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

func newKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// newAuthority creates a self-signed CA. A non-nil parent cross-signs the new CA, so that clients
// that trust only the parent accept the new certificates.
func newAuthority(sealer cipher.AEAD, parent *tls.Certificate) (*berthv1.Authority, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "Berth CA " + rand.Text()[:8]},
		NotBefore: time.Now().Add(-clockSkew), NotAfter: time.Now().Add(caLifetime),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	root, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	chain := [][]byte{root}
	if parent != nil {
		if chain[0], err = x509.CreateCertificate(rand.Reader, template, parent.Leaf, key.Public(), parent.PrivateKey); err != nil {
			return nil, err
		}
		chain = append(chain, parent.Certificate[:min(len(parent.Certificate), maxChain-1)]...)
	}
	der, err := x509.MarshalECPrivateKey(key)
	return &berthv1.Authority{Version: 1, Roots: [][]byte{root}, Chain: chain, SealedKey: sealer.Seal(nil, nil, der, root)}, err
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
func (c *CA) PEM() (text []byte) {
	for _, root := range c.roots {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Raw})...)
	}
	return text
}

// Rotate returns the next version, in which a new CA is active and the current one is still trusted.
func (c *CA) Rotate() (*berthv1.Authority, error) {
	next, err := newAuthority(c.sealer, &tls.Certificate{Certificate: c.state.GetChain(), Leaf: c.roots[0], PrivateKey: c.key})
	if err != nil {
		return nil, err
	}
	next.Version, next.Roots = c.state.GetVersion()+1, append(next.Roots, c.roots[0].Raw)
	return next, nil
}

// FinishRotation returns the next version, which trusts only the active CA.
func (c *CA) FinishRotation() *berthv1.Authority {
	next := proto.CloneOf(c.state)
	next.Version, next.Roots = next.GetVersion()+1, next.GetRoots()[:1]
	return next
}
