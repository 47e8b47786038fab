package pki

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strconv"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/pki/certs"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A node's key file is PEM: the certificate chain, the private key, then the trusted CAs. One file
// lets a renewal replace all three atomically.
const (
	rootBlock     = "BERTH CA"
	versionHeader = "Version"
)

// NodeKeys is a node's private key and certificate, and the CAs that it trusts. It is immutable.
type NodeKeys struct {
	cert    tls.Certificate
	roots   roots
	version uint64 // version of the CA
	encoded []byte
}

// RequestNodeKeys creates a private key and calls issue to get a certificate for it.
func RequestNodeKeys(issue func(csr []byte) (*berthv1.IssuedCertificate, error)) (*NodeKeys, error) {
	key, err := certs.NewKey()
	if err != nil {
		return nil, err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, err
	}
	issued, err := issue(csr)
	if err != nil {
		return nil, err
	}
	data, err := encodeNodeKeys(key, issued)
	if err != nil {
		return nil, err
	}
	return parseNodeKeys(data)
}

func encodeNodeKeys(key *ecdsa.PrivateKey, issued *berthv1.IssuedCertificate) (data []byte, err error) {
	add := func(kind string, headers map[string]string, ders ...[]byte) {
		for _, der := range ders {
			data = append(data, pem.EncodeToMemory(&pem.Block{Type: kind, Headers: headers, Bytes: der})...)
		}
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	add("CERTIFICATE", nil, issued.GetChain()...)
	add("PRIVATE KEY", nil, der)
	add(rootBlock, map[string]string{versionHeader: strconv.FormatUint(issued.GetAuthorityVersion(), 10)}, issued.GetRoots()...)
	return data, err
}

func parseNodeKeys(data []byte) (*NodeKeys, error) {
	cert, err := tls.X509KeyPair(data, data)
	if err != nil {
		return nil, fmt.Errorf("malformed certificate or key: %w", err)
	}
	if identity.FromCertificate(cert.Leaf).Kind != identity.Node {
		return nil, errors.New("the certificate does not name a node")
	}
	k := &NodeKeys{cert: cert, encoded: data}
	var ders [][]byte
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == rootBlock {
			ders = append(ders, block.Bytes)
			k.version, _ = strconv.ParseUint(block.Headers[versionHeader], 10, 64) // 0 causes a renewal
		}
	}
	k.roots, err = parseRoots(ders)
	return k, err
}

// Export returns the content of a key file.
func (k *NodeKeys) Export() []byte { return k.encoded }

// ClientTLS returns the configuration for connections to servers.
func (k *NodeKeys) ClientTLS() *tls.Config {
	config := clientTLS(k.roots.verifyServer)
	config.Certificates = []tls.Certificate{k.cert}
	return config
}
