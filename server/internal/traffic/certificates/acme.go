package certificates

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/crypto/acme"

	"github.com/berthd/berth/internal/lib/textenc"
	"github.com/berthd/berth/internal/security/pki/certs"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/traffic/dns01"
)

// maxResponse limits a response of the CA in bytes.
const maxResponse = 1 << 20

// issuerTransport sends requests only to the server of the issuer's directory, whatever its
// responses and redirects name. It is not safe for concurrent use.
type issuerTransport struct {
	*http.Transport
	directory  *url.URL
	retryAfter time.Duration // of the last response, if that was an error
}

func newTransport(issuer *berthv1.ACMEIssuer) (*issuerTransport, error) {
	directory, err := url.Parse(issuer.GetDirectory())
	if err != nil || directory.Host == "" { // package acme would fall back on Let's Encrypt
		return nil, errors.New("the issuer has no valid directory")
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca := textenc.TrimBOM(issuer.GetCa()); ca != "" {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, errors.New("the issuer's ca has no valid certificate")
		}
	}
	return &issuerTransport{directory: directory, Transport: &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, TLSHandshakeTimeout: 15 * time.Second,
	}}, nil
}

func (t *issuerTransport) RoundTrip(q *http.Request) (*http.Response, error) {
	server := func(u *url.URL) string { return strings.ToLower(strings.TrimSuffix(u.Host, ":443")) }
	if q.URL.Scheme != "https" || server(q.URL) != server(t.directory) {
		return nil, fmt.Errorf("the CA refers to a server other than its directory's (%s)", t.directory.Host)
	}
	resp, err := t.Transport.RoundTrip(q)
	if err != nil {
		return nil, err
	}
	resp.Body, t.retryAfter = http.MaxBytesReader(nil, resp.Body, maxResponse), 0
	if value := resp.Header.Get("Retry-After"); resp.StatusCode >= http.StatusBadRequest {
		if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
			t.retryAfter = time.Duration(seconds) * time.Second
		} else if at, err := http.ParseTime(value); err == nil {
			t.retryAfter = time.Until(at)
		}
	}
	return resp, nil
}

// retryBadNonce retries only rejected nonces. Other errors end the attempt, whose backoff is stored.
func retryBadNonce(n int, _ *http.Request, resp *http.Response) time.Duration {
	if resp.StatusCode != http.StatusBadRequest || n > 10 {
		return 0
	}
	return 10 * time.Millisecond
}

// order obtains a certificate for a host and returns its items. After an error, retryAfter is the
// delay that the CA asked for. domain selects DNS-01, unless it is nil.
func (m *Manager) order(ctx context.Context, issuer *berthv1.ACMEIssuer, domain *berthv1.ACMEDomain, account crypto.Signer, host string) (items map[string]string, retryAfter time.Duration, err error) {
	transport, err := newTransport(issuer)
	if err != nil {
		return nil, 0, err
	}
	defer transport.CloseIdleConnections()
	timeout := orderTimeout
	if domain != nil { // the order may wait for another one that uses the same name
		timeout = 2 * (timeout + dns01.PropagationTimeout(domain))
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	client := &acme.Client{
		Key: account, DirectoryURL: issuer.GetDirectory(), UserAgent: "berth",
		HTTPClient: &http.Client{Transport: transport}, RetryBackoff: retryBadNonce,
	}
	if err = register(ctx, client, issuer.GetEmail()); err == nil {
		items, err = m.obtain(ctx, client, domain, host)
	}
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("the CA did not complete the order within %s", timeout)
	}
	return items, transport.retryAfter, err
}

// register finds or creates the account, and keeps its contact address current.
func register(ctx context.Context, client *acme.Client, email string) error {
	wanted := &acme.Account{}
	if email != "" {
		wanted.Contact = []string{"mailto:" + email}
	}
	account, err := client.GetReg(ctx, "")
	if errors.Is(err, acme.ErrNoAccount) {
		if _, err = client.Register(ctx, wanted, acme.AcceptTOS); errors.Is(err, acme.ErrAccountAlreadyExists) {
			return nil // the order of another host created it
		}
	} else if err == nil {
		client.KID = acme.KeyID(account.URI)
		if email != "" && !slices.Equal(account.Contact, wanted.Contact) {
			_, err = client.UpdateReg(ctx, wanted)
		}
	}
	return err
}

func (m *Manager) obtain(ctx context.Context, client *acme.Client, domain *berthv1.ACMEDomain, host string) (map[string]string, error) {
	o, err := client.AuthorizeOrder(ctx, acme.DomainIDs(host))
	if err != nil {
		return nil, err
	}
	for _, address := range o.AuthzURLs {
		if err := m.authorize(ctx, client, domain, host, address); err != nil {
			return nil, err
		}
	}
	if o, err = client.WaitOrder(ctx, o.URI); err != nil {
		return nil, err
	}
	key, err := certs.NewKey()
	if err != nil {
		return nil, err
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{host}}, key)
	if err != nil {
		return nil, err
	}
	chain, _, err := client.CreateCertFromOrder(ctx, o, request, true)
	if err != nil {
		return nil, err
	}
	p := &pair{key: key}
	certs, err := x509.ParseCertificates(slices.Concat(chain...))
	if err == nil {
		if err = p.setChain(&bundle{certs: certs}); err == nil {
			err = p.chain[0].VerifyHostname(host)
		}
	}
	if err == nil && time.Now().After(p.chain[0].NotAfter) {
		err = errors.New("it has expired; check the clocks")
	}
	if err != nil {
		return nil, fmt.Errorf("the CA returned an unusable certificate: %w", err)
	}
	return p.items()
}

// authorize completes an authorization. The replicas answer an HTTP-01 challenge without being notified.
func (m *Manager) authorize(ctx context.Context, client *acme.Client, domain *berthv1.ACMEDomain, host, address string) error {
	a, err := client.GetAuthorization(ctx, address)
	if err != nil || a.Status == acme.StatusValid {
		return err
	}
	kind, advice := "http-01", "the host must resolve to the load balancer, and the CA must reach its port 80"
	if domain != nil {
		kind, advice = challengeDNS, "the issuer's dns block must update the zone that the CA sees"
	}
	i := slices.IndexFunc(a.Challenges, func(c *acme.Challenge) bool { return c.Type == kind })
	if i < 0 {
		return fmt.Errorf("the CA does not offer the %s challenge", strings.ToUpper(kind))
	}
	validate := func() error {
		if a.Challenges[i].Status == acme.StatusPending {
			if _, err := client.Accept(ctx, a.Challenges[i]); err != nil {
				return err
			}
		}
		_, err := client.WaitAuthorization(ctx, address)
		if failed, ok := errors.AsType[*acme.AuthorizationError](err); ok {
			return fmt.Errorf("the challenge failed; %s (%w)", advice, errors.Join(failed.Errors...))
		}
		return err
	}
	if domain == nil {
		return validate()
	}
	value, err := client.DNS01ChallengeRecord(a.Challenges[i].Token)
	if err != nil {
		return err
	}
	return m.withRecord(ctx, domain, host, value, validate)
}
