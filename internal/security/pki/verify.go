package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
)

// roots are trusted CA certificates.
type roots []*x509.Certificate

func parseRoots(ders [][]byte) (roots, error) {
	certs, err := x509.ParseCertificates(bytes.Join(ders, nil))
	if err != nil {
		return nil, fmt.Errorf("malformed CA certificate: %w", err)
	}
	if len(certs) == 0 {
		return nil, errors.New("the CA certificate is missing")
	}
	return certs, nil
}

func poolOf(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range certs {
		pool.AddCert(cert)
	}
	return pool
}

// verify checks a chain, leaf first, and names the cause of a failure.
func (r roots) verify(chain []*x509.Certificate, usage x509.ExtKeyUsage, dnsName string) ([][]*x509.Certificate, error) {
	if len(chain) == 0 {
		return nil, problem.New(problem.Unauthenticated, "", "the peer presented no certificate")
	}
	leaf := chain[0]
	if err := checkValidity(leaf); err != nil {
		return nil, err
	}
	verified, err := leaf.Verify(x509.VerifyOptions{Roots: poolOf(r), Intermediates: poolOf(chain[1:]), KeyUsages: []x509.ExtKeyUsage{usage}, DNSName: dnsName})
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		return nil, problem.New(problem.Unauthenticated, "", "the certificate of %q was issued by %q, which is another cluster's CA or a retired one",
			leaf.Subject.CommonName, leaf.Issuer.CommonName).WithRemedy("check the server address, or join the cluster again")
	}
	if err != nil {
		return nil, problem.New(problem.Unauthenticated, "", "invalid certificate of %q: %w", leaf.Subject.CommonName, err)
	}
	return verified, nil
}

func (r roots) verifyServer(state tls.ConnectionState) error {
	_, err := r.verify(state.PeerCertificates, x509.ExtKeyUsageServerAuth, ServerName)
	return err
}

func checkValidity(cert *x509.Certificate) error {
	name, remedy := cert.Subject.CommonName, "check the clocks of both hosts"
	switch now := time.Now(); {
	case now.Before(cert.NotBefore):
		return problem.New(problem.Unauthenticated, "", "the certificate of %q is not valid before %s", name, cert.NotBefore.Format(time.RFC3339)).WithRemedy("%s", remedy)
	case now.After(cert.NotAfter):
		if p := identity.FromCertificate(cert); p.Kind == identity.Node {
			remedy = RejoinRemedy(p.ID)
		}
		return problem.New(problem.Unauthenticated, "", "the certificate of %q expired at %s", name, cert.NotAfter.Format(time.RFC3339)).WithRemedy("%s", remedy)
	}
	return nil
}

// RemovedField is the field of the error that refuses a node because it is no longer part of the cluster.
const RemovedField = "removed"

// RejoinRemedy describes how a node without a valid certificate gets a new one.
func RejoinRemedy(node string) string {
	return "run `berth cluster token create -node " + node + "`, then `berth cluster join` with that token on the node"
}

// VerifyClient checks the certificate chain of a node or server and returns the verified chains.
func (c *CA) VerifyClient(chain []*x509.Certificate) ([][]*x509.Certificate, error) {
	return c.roots.verify(chain, x509.ExtKeyUsageClientAuth, "")
}

// TrustsIssuer reports whether the CA that issued a previously verified certificate is still trusted.
func (c *CA) TrustsIssuer(leaf *x509.Certificate) bool {
	return slices.ContainsFunc(c.roots, func(root *x509.Certificate) bool { return bytes.Equal(root.SubjectKeyId, leaf.AuthorityKeyId) })
}

// clientTLS returns a configuration in which verify replaces RootCAs, which cannot change at run time.
func clientTLS(verify func(tls.ConnectionState) error) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: ServerName, VerifyConnection: verify,
		DynamicRecordSizingDisabled: true, // each record costs a system call
		InsecureSkipVerify:          true, //nolint:gosec // VerifyConnection checks the chain and the name
	}
}
