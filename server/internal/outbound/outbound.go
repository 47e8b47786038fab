// Package outbound creates the HTTP clients with which servers call services that operators have
// declared, such as metrics sources and admission webhooks.
package outbound

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"strings"
)

// MaxResponse limits the bytes of a response's body, and separately of its header.
const MaxResponse = 64 << 10

// Client returns a client that authenticates with the items of a variable: "token", or "username"
// and "password", and optionally "ca". It uses no proxy and keeps no connection open.
func Client(credentials map[string]string) (*http.Client, error) {
	next := &http.Transport{MaxResponseHeaderBytes: MaxResponse, DisableKeepAlives: true}
	if ca := credentials["ca"]; ca != "" {
		next.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
		if !next.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, errors.New("the item ca of the credentials holds no PEM certificate")
		}
	}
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
