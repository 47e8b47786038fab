package oidc

import (
	"crypto/x509"
	"net"
	"net/url"
	"slices"
	"time"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
)

// Config describes an OpenID Connect provider and the permissions of its users.
type Config struct {
	Issuer, ClientID, ClientSecret string
	// RootCAs verify the provider. If nil, the host's root CAs are used.
	RootCAs *x509.CertPool
	// Scopes are requested in addition to openid. The default is those of profile, email and groups
	// that the provider supports.
	Scopes []string
	// GroupsClaim defaults to "groups". Dots select a nested claim.
	GroupsClaim string
	// UnixClaims takes users' Unix identities from their tokens.
	UnixClaims bool
	// AuthorizedParties are the clients other than ClientID whose ID tokens are accepted.
	AuthorizedParties []string
	// Groups maps a group to its roles and policies.
	Groups map[string][]string
	// ConsoleURLs are the addresses of the web console, to which a login may return.
	ConsoleURLs []string
	// TTL is the lifetime of a login. The default is 8 hours.
	TTL time.Duration
}

func (c Config) check() error {
	switch u, err := url.Parse(c.Issuer); {
	case !isLoopbackHTTP(c.Issuer) && (err != nil || u.Scheme != "https" || u.Host == ""):
		return problem.New(problem.Invalid, "auth.oidc.issuer", "invalid issuer %q", c.Issuer).WithRemedy("use an https URL")
	case c.ClientID == "":
		return problem.New(problem.Invalid, "auth.oidc.client_id", "the client ID is required")
	case len(c.Groups) == 0:
		return problem.New(problem.Invalid, "auth.oidc.groups", "no group is mapped to a role").WithRemedy(`set groups = { GROUP = "viewer" }`)
	case c.TTL < 0 || c.TTL > identity.MaxTTL:
		return problem.New(problem.Invalid, "auth.oidc.ttl", "invalid lifetime %s", c.TTL).WithRemedy("use at most 10 years")
	}
	for _, address := range c.ConsoleURLs {
		if u, err := url.Parse(address); err != nil || u.Scheme != "https" || u.Host == "" || u.Path != "/ui/" {
			return problem.New(problem.Invalid, "auth.oidc.console_urls", "invalid console URL %q", address).
				WithRemedy(`use a URL such as "https://berth.example.org:7460/ui/"`)
		}
	}
	return nil
}

// allowsRedirect reports whether a login may return to address: the CLI on loopback, or the console.
func (c Config) allowsRedirect(address string) bool {
	return isLoopbackHTTP(address) || slices.Contains(c.ConsoleURLs, address)
}

func isLoopbackHTTP(address string) bool {
	u, err := url.Parse(address)
	return err == nil && u.Scheme == "http" && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback())
}
