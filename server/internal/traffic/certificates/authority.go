package certificates

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/netip"
	"time"

	"github.com/berthd/berth/internal/security/pki/certs"
	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
)

const (
	// authorityVariable is stored in the default namespace, which cannot be deleted.
	authorityVariable = "@issuing-ca"
	itemSeed          = "account_seed"

	authorityLifetime = 10 * 365 * 24 * time.Hour
	leafLifetime      = 90 * 24 * time.Hour
	clockSkew         = time.Hour
)

// authority is the issuing CA. It is a root of its own: servers and agents do not trust it, so its
// certificates cannot authenticate anything in the cluster.
type authority struct {
	*pair
	cert string // the stored form of the chain
	seed string // of the keys of ACME accounts
}

// IssuingCA returns the CA's certificate in PEM form.
func IssuingCA(view *state.View, keys *keyring.Keyring) (string, error) {
	v, err := keys.Decrypt(view, view.Variable(fsm.DefaultNamespace, authorityVariable))
	if err == nil && v == nil {
		err = problem.New(problem.NotFound, "", "the cluster has not issued a certificate for a load balancer yet").
			WithRemedy("apply a load_balancer whose listener has a tls block")
	}
	return v.GetItems()[itemCert], err
}

// authority returns the CA, which it creates or renews if necessary.
func (m *Manager) authority(ctx context.Context) (*authority, error) {
	for {
		v, err := m.read(fsm.DefaultNamespace, authorityVariable)
		if err != nil {
			return nil, err
		}
		var ca *authority
		if v != nil {
			if ca, err = m.parseAuthority(v.GetItems()); err != nil || time.Now().Before(renewTime(ca.chain[0])) {
				return ca, err
			}
		}
		items, err := selfSign(ca, time.Now())
		if err != nil {
			return nil, err
		}
		// After a conflict, another load balancer's call has written the CA.
		if _, err := m.write(ctx, fsm.DefaultNamespace, authorityVariable, items, v.GetModifyRevision()); err != nil && !problem.Is(err, problem.Conflict) {
			return nil, err
		}
	}
}

func (m *Manager) parseAuthority(items map[string]string) (*authority, error) {
	m.caMu.Lock()
	defer m.caMu.Unlock()
	if m.ca == nil || m.ca.cert != items[itemCert] {
		p, err := parsePair(items[itemCert], items[itemKey])
		if err != nil {
			return nil, fmt.Errorf("cannot read the issuing CA: %w", err)
		}
		m.ca = &authority{pair: p, cert: items[itemCert], seed: items[itemSeed]}
	}
	return m.ca, nil
}

// selfSign returns the items of a new CA. A renewal keeps the key and the name of the previous
// CA, so clients' copies of that stay valid until they expire.
func selfSign(previous *authority, now time.Time) (map[string]string, error) {
	template := x509.Certificate{
		Subject:   pkix.Name{CommonName: "Berth load balancer CA " + rand.Text()[:8]},
		NotBefore: now.Add(-clockSkew), NotAfter: now.Add(authorityLifetime),
		MaxPathLenZero: true,
		ExtKeyUsage:    []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, ExcludedDNSDomains: []string{"berth"},
	}
	var key crypto.Signer
	key, err := certs.NewKey()
	if err != nil {
		return nil, err
	}
	seed := rand.Text() + rand.Text()
	if previous != nil {
		key, seed, template.Subject = previous.key, previous.seed, previous.chain[0].Subject
	}
	root, err := certs.Root(template, key)
	if err != nil {
		return nil, err
	}
	items, err := (&pair{key: key, chain: []*x509.Certificate{root}}).items()
	if err == nil {
		items[itemSeed] = seed
	}
	return items, err
}

// issue returns the items of a certificate for host names and addresses.
func (ca *authority) issue(names []string, now time.Time) (map[string]string, error) {
	template := x509.Certificate{
		Subject:   pkix.Name{CommonName: "Berth load balancer"},
		NotBefore: now.Add(-clockSkew), NotAfter: now.Add(leafLifetime),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, name := range names {
		if a, err := netip.ParseAddr(name); err == nil {
			template.IPAddresses = append(template.IPAddresses, a.AsSlice())
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	key, err := certs.NewKey()
	if err != nil {
		return nil, err
	}
	leaf, err := certs.Issuer{Cert: ca.chain[0], Key: ca.key}.Leaf(template, key.Public())
	if err != nil {
		return nil, err
	}
	return (&pair{key: key, chain: []*x509.Certificate{leaf}}).items()
}

// addressNames returns the names under which clients reach a load balancer's addresses.
func addressNames(addresses []string) (names []string) {
	for _, text := range addresses {
		if a, err := netip.ParseAddr(text); err == nil {
			if names = append(names, a.Unmap().WithZone("").String()); a.IsLoopback() {
				names = append(names, "localhost")
			}
		}
	}
	return names
}

// accountKey returns the key of a namespace's ACME accounts. Namespaces must not share a key: each
// replica answers every challenge of its account, and CAs reuse an account's authorizations.
func (m *Manager) accountKey(ctx context.Context, namespace string) (crypto.Signer, error) {
	ca, err := m.authority(ctx)
	if err != nil {
		return nil, err
	}
	created := m.leader.Store.View().Namespace(namespace).GetCreateRevision() // a reused name gets a new key
	for attempt := 0; ; attempt++ {
		raw, err := hkdf.Key(sha256.New, []byte(ca.seed), nil, fmt.Sprintf("acme account %s %d %d", namespace, created, attempt), 32)
		if err != nil {
			return nil, err
		}
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), raw); err == nil { // one value in 2^32 is out of range
			return key, nil
		}
	}
}
