package ovndb

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"path/filepath"
	"time"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/security/pki/certs"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// OVN trusts every certificate of a CA alike, so there are two. Nodes get certificates only from
// nodesCA, which only the relay trusts.
const (
	serversCA = "servers"
	nodesCA   = "nodes"
)

const (
	// serverName is in every certificate that may accept connections.
	serverName = "ovn.berth"
	defaultTTL = 90 * 24 * time.Hour
	// maxBackdate allows for clocks that are behind.
	maxBackdate = time.Hour
)

// authority is a CA. Its key is derived from the keyring's active key, so that every server has it
// without storing it.
type authority struct {
	id   string
	key  *ecdsa.PrivateKey
	cert *x509.Certificate
	ttl  time.Duration
}

func (s *Service) authority(name string) (*authority, error) {
	secret, id, err := s.cfg.Keyring.Derive(s.cfg.Store.View(), "OVN CA for "+name)
	if err != nil {
		return nil, err
	}
	secret[0] &= 0x7f // below the order of the curve
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), secret)
	if err != nil {
		return nil, err
	}
	template := x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "Berth OVN " + name, SerialNumber: id},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
		MaxPathLenZero: true,
	}
	cert, err := certs.Root(template, key) // the same on every server
	return &authority{id, key, cert, cmp.Or(s.cfg.CertificateTTL, defaultTTL)}, err
}

// sign returns a certificate and the CA's own, in PEM form. Only with accepts can its holder act as a
// database.
func (a *authority) sign(name string, publicKey []byte, accepts bool) (certificate, authorities []byte, err error) {
	parsed, _ := x509.ParsePKIXPublicKey(publicKey)
	key, ok := parsed.(*ecdsa.PublicKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, nil, problem.New(problem.Invalid, "public_key", "not an ECDSA P-256 key in PKIX form")
	}
	now := time.Now()
	template := x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: now.Add(-min(maxBackdate, a.ttl/10)), NotAfter: now.Add(a.ttl),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	if accepts {
		template.DNSNames, template.ExtKeyUsage = []string{serverName}, append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	leaf, err := certs.Issuer{Cert: a.cert, Key: a.key}.Leaf(template, key)
	if err != nil {
		return nil, nil, err
	}
	return certs.PEM(leaf), certs.PEM(a.cert), nil
}

// SignChassis issues a node's certificate. The caller has verified that the request is from that node.
func (s *Service) SignChassis(q *berthv1.SignChassisRequest) (*berthv1.SignChassisResponse, error) {
	if stored(s.cfg.Store.View()) == nil {
		return nil, ErrDisabled
	}
	ca, err := s.authority(nodesCA)
	if err != nil {
		return nil, err
	}
	certificate, authorities, err := ca.sign(q.GetNodeId(), q.GetPublicKey(), false)
	if err != nil {
		return nil, err
	}
	return &berthv1.SignChassisResponse{Certificate: certificate, Authorities: authorities}, nil
}

// credentials returns this server's files from one CA.
func (s *Service) credentials(ca string) ovn.Credentials {
	return ovn.Credentials(filepath.Join(s.cfg.Dir, ca))
}

// renew replaces this server's certificates if they are due. The caller holds s.mu.
func (s *Service) renew() error {
	want := s.local.GetStatus().GetAuthority()
	for _, name := range []string{serversCA, nodesCA} {
		credentials := s.credentials(name)
		if credentials.Current(s.cfg.ServerID, want, time.Now()) {
			continue
		}
		ca, err := s.authority(name)
		if err != nil {
			return err
		}
		if ca.id != want {
			return problem.New(problem.Unavailable, "", "waiting for key %s of the keyring", want)
		}
		if err := credentials.Renew(func(key []byte) ([]byte, []byte, error) { return ca.sign(s.cfg.ServerID, key, true) }); err != nil {
			return err
		}
	}
	return nil
}
