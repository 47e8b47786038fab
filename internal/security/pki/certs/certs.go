// Package certs creates the keys and signs the X.509 certificates of all of Berth's CAs: those of the
// cluster, load balancers, workload identities and OVN. Each has its own root, and stores it in its own way.
package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"time"
)

// NewKey returns a new P-256 key.
func NewKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// Issuer is a CA's certificate and key.
type Issuer struct {
	Cert *x509.Certificate
	Key  crypto.Signer
}

// Root returns a self-signed CA. The result is deterministic if the template has a serial number.
func Root(template x509.Certificate, key crypto.Signer) (*x509.Certificate, error) {
	return Issuer{&template, key}.CrossSign(template, key.Public())
}

// CrossSign returns the certificate of another CA, for clients that trust only the issuer.
func (i Issuer) CrossSign(template x509.Certificate, key crypto.PublicKey) (*x509.Certificate, error) {
	template.IsCA, template.KeyUsage = true, x509.KeyUsageCertSign
	return i.sign(template, key)
}

// Leaf returns the certificate of a TLS client or server.
func (i Issuer) Leaf(template x509.Certificate, key crypto.PublicKey) (*x509.Certificate, error) {
	template.KeyUsage = x509.KeyUsageDigitalSignature
	return i.sign(template, key)
}

func (i Issuer) sign(template x509.Certificate, key crypto.PublicKey) (*x509.Certificate, error) {
	template.BasicConstraintsValid = true
	random := rand.Reader
	if template.SerialNumber != nil {
		random = nil
	}
	der, err := x509.CreateCertificate(random, &template, i.Cert, key, i.Key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// SelfSigned wraps a key for TLS with peers that pin the key or the certificate.
func SelfSigned(key crypto.Signer, dnsNames ...string) (tls.Certificate, error) {
	template := x509.Certificate{NotBefore: time.Now(), NotAfter: time.Now().AddDate(100, 0, 0), DNSNames: dnsNames}
	leaf, err := Issuer{&template, key}.Leaf(template, key.Public())
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: key, Leaf: leaf}, nil
}

// PEM encodes certificates.
func PEM(chain ...*x509.Certificate) (text []byte) {
	for _, c := range chain {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return text
}

// KeyPEM encodes a private key in PKCS #8 form.
func KeyPEM(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}
