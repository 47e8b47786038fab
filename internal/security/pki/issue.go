package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"strconv"
	"time"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/pki/certs"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ServerName is a DNS name in every server certificate and in no node certificate. Agents and
// servers verify it instead of the address that they dialed, so addresses can change.
const ServerName = "server.berth"

const (
	trustDomain    = "berth"
	serverLifetime = 30 * 24 * time.Hour
)

// IssueServer creates a key and a certificate for a server. Hosts are DNS names or IP addresses.
func (c *CA) IssueServer(id, name string, hosts []string) (*tls.Certificate, error) {
	key, err := certs.NewKey()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{ServerName}, NotAfter: time.Now().Add(serverLifetime),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	chain, err := c.sign(template, identity.Server, id, key.Public())
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(chain[0])
	return &tls.Certificate{Certificate: chain, PrivateKey: key, Leaf: leaf}, err
}

// IssueNode signs the certificate that a record describes. Only the public key comes from the CSR.
func (c *CA) IssueNode(record *berthv1.NodeCertificate, csr []byte) (*berthv1.IssuedCertificate, error) {
	request, err := x509.ParseCertificateRequest(csr)
	if err == nil {
		err = request.CheckSignature()
	}
	if err != nil {
		return nil, problem.New(problem.Invalid, "csr", "malformed certificate signing request: %w", err)
	}
	if _, ok := request.PublicKey.(*ecdsa.PublicKey); !ok {
		return nil, problem.New(problem.Invalid, "csr", "unsupported key type %s", request.PublicKeyAlgorithm).WithRemedy("use ECDSA")
	}
	chain, err := c.sign(&x509.Certificate{
		Subject:  pkix.Name{CommonName: record.GetNodeName(), SerialNumber: strconv.FormatInt(record.GetJoinTime().AsTime().UnixNano(), 10)},
		NotAfter: record.GetExpireTime().AsTime(), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, identity.Node, record.GetNodeId(), request.PublicKey)
	if err != nil {
		return nil, err
	}
	// A server that has not applied a rotation yet needs the cross-signed CA certificate.
	if !c.Rotating() {
		chain = chain[:1]
	}
	return &berthv1.IssuedCertificate{Chain: chain, Roots: c.state.GetRoots(), AuthorityVersion: c.state.GetVersion()}, nil
}

func (c *CA) sign(template *x509.Certificate, kind identity.Kind, id string, key crypto.PublicKey) ([][]byte, error) {
	template.URIs = append(template.URIs, identity.URI(trustDomain, kind, id))
	template.NotBefore = time.Now().Add(-clockSkew)
	leaf, err := certs.Issuer{Cert: c.roots[0], Key: c.key}.Leaf(*template, key)
	if err != nil {
		return nil, err
	}
	return append([][]byte{leaf.Raw}, c.state.GetChain()...), nil
}

// JoinTime returns when the holder of a node certificate joined. Renewal preserves it.
func JoinTime(cert *x509.Certificate) time.Time {
	nanos, _ := strconv.ParseInt(cert.Subject.SerialNumber, 10, 64)
	return time.Unix(0, nanos)
}

// NeedsRenewal reports whether a third of a certificate's lifetime has passed, or the clock was
// set back to before the certificate became valid.
func NeedsRenewal(cert *x509.Certificate, now time.Time) bool {
	issued := cert.NotBefore.Add(clockSkew)
	return now.Before(cert.NotBefore) || now.Sub(issued) > cert.NotAfter.Sub(issued)/3
}
