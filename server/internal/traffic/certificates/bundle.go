package certificates

import (
	"bytes"
	"crypto"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"time"
)

// bundle holds the certificates that a CA has delivered. It may include old roots that OpenSSL refuses to load.
type bundle struct {
	certs []*x509.Certificate
	// invalid describes a certificate that could not be parsed.
	invalid error
}

// add adds a certificate, or those of a PKCS #7 file.
func (b *bundle) add(der []byte) {
	var pkcs7 struct {
		Type       asn1.ObjectIdentifier
		SignedData struct {
			Version          int
			Digests, Content asn1.RawValue
			Certificates     []asn1.RawValue `asn1:"tag:0"`
		} `asn1:"explicit,tag:0"`
	}
	list := []asn1.RawValue{{FullBytes: der}}
	if _, err := asn1.Unmarshal(der, &pkcs7); err == nil {
		list = pkcs7.SignedData.Certificates
	} else if trust, err := asn1.Unmarshal(der, new(asn1.RawValue)); err == nil { // follows a TRUSTED CERTIFICATE
		list[0].FullBytes = der[:len(der)-len(trust)]
	}
	for _, raw := range list {
		c, err := x509.ParseCertificate(raw.FullBytes)
		if err != nil && b.invalid == nil {
			b.invalid = fmt.Errorf("certificate %d is invalid: %w", len(b.certs)+1, err)
		} else if err == nil && !slices.ContainsFunc(b.certs, c.Equal) {
			b.certs = append(b.certs, c)
		}
	}
}

// chain orders the certificates from a key's own to the root. Those of other paths come last. It omits weak
// certificates, except for the two that clients cannot do without: the key's own and its issuer's.
func (b *bundle) chain(key crypto.Signer) (chain []*x509.Certificate, err error) {
	rest, now := slices.Clone(b.certs), time.Now()
	// take removes the best certificate that matches. An issuer may appear in a current and an outdated version.
	take := func(matches func(*x509.Certificate) bool) *x509.Certificate {
		i := slices.IndexFunc(rest, func(c *x509.Certificate) bool {
			return matches(c) && checkStrength(c) == nil && now.After(c.NotBefore) && now.Before(c.NotAfter)
		})
		if i < 0 {
			i = slices.IndexFunc(rest, matches)
		}
		if i < 0 {
			return nil
		}
		c := rest[i]
		rest = slices.Delete(rest, i, i+1)
		return c
	}
	next := take(func(c *x509.Certificate) bool {
		return key.Public().(interface{ Equal(crypto.PublicKey) bool }).Equal(c.PublicKey)
	})
	for next != nil {
		last := next
		chain = append(chain, last)
		next = take(func(c *x509.Certificate) bool {
			return bytes.Equal(c.RawSubject, last.RawIssuer) && c.CheckSignature(last.SignatureAlgorithm, last.RawTBSCertificate, last.Signature) == nil
		})
	}
	switch {
	case len(chain) < 2 && b.invalid != nil: // it may be the missing one
		return nil, b.invalid
	case len(chain) == 0:
		return nil, errors.New("the key does not match the certificate")
	case len(chain) == 1 && !selfIssued(chain[0]) && slices.ContainsFunc(rest, func(c *x509.Certificate) bool { return checkStrength(c) == nil }):
		return nil, fmt.Errorf("the chain does not belong to the certificate, whose issuer is %.100q", chain[0].Issuer)
	case len(chain) == 1:
		return chain, nil
	}
	needed := slices.Clone(chain[:2])
	return slices.DeleteFunc(append(chain, rest...), func(c *x509.Certificate) bool {
		return checkStrength(c) != nil && !slices.Contains(needed, c)
	}), nil
}

func selfIssued(c *x509.Certificate) bool { return bytes.Equal(c.RawSubject, c.RawIssuer) }

// checkStrength refuses a key or signature that is below OpenSSL's default security level.
func checkStrength(c *x509.Certificate) error {
	if key, ok := c.PublicKey.(*rsa.PublicKey); ok && key.N.BitLen() < 2048 {
		return fmt.Errorf("the RSA key of %.100q has %d bits; the minimum is 2048", c.Subject, key.N.BitLen())
	}
	weak := []x509.SignatureAlgorithm{x509.MD5WithRSA, x509.SHA1WithRSA, x509.DSAWithSHA1, x509.ECDSAWithSHA1}
	if slices.Contains(weak, c.SignatureAlgorithm) && !selfIssued(c) {
		return fmt.Errorf("%.100q has the insecure signature %s", c.Subject, c.SignatureAlgorithm)
	}
	return nil
}
