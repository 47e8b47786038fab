// Package outbound creates the clients with which servers call services that users have
// declared, such as metrics sources, admission webhooks and the destinations of notifications.
package outbound

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"strings"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/server/internal/core/state"
)

// MaxResponse limits the bytes of a response's body, and separately of its header.
const MaxResponse = 64 << 10

// Client returns a client that authenticates with the items of a variable: "token", or "username"
// and "password", and optionally "ca". It uses no proxy and keeps no connection open.
func Client(credentials map[string]string) (*http.Client, error) { return ClientWith(nil, credentials) }

// Policy returns the URL policy for the requests that a server sends for a tenant, or for an operator.
func Policy(view *state.View, tenant bool) *egress.Policy {
	rules := func() egress.Rules {
		return egress.NewRules(securitykind.EgressStatus(view.Resource(securitykind.EgressPolicyRef())))
	}
	return (&egress.Policy{Rules: rules}).For(tenant)
}

// TLSConfig returns a configuration that trusts the item "ca" of a variable, or else the host's roots.
func TLSConfig(credentials map[string]string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca := credentials["ca"]; ca != "" {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, errors.New("the item ca of the credentials holds no PEM certificate")
		}
	}
	return config, nil
}

// ClientWith is like Client, and connects with dial unless that is nil.
func ClientWith(dial egress.DialFunc, credentials map[string]string) (*http.Client, error) {
	config, err := TLSConfig(credentials)
	if err != nil {
		return nil, err
	}
	next := &http.Transport{DialContext: dial, TLSClientConfig: config, ForceAttemptHTTP2: true, MaxResponseHeaderBytes: MaxResponse, DisableKeepAlives: true}
	return &http.Client{
		Transport: transport{next, credentials},
		// A redirect would send the credentials to a URL that no operator has declared.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, nil
}

// transport authenticates requests and limits responses.
type transport struct {
	next        http.RoundTripper
	credentials map[string]string
}

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	if token := strings.TrimSpace(t.credentials["token"]); token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	} else if user := t.credentials["username"]; user != "" {
		r.SetBasicAuth(user, t.credentials["password"])
	}
	resp, err := t.next.RoundTrip(r)
	if err == nil {
		resp.Body = http.MaxBytesReader(nil, resp.Body, MaxResponse)
	}
	return resp, err
}
