package api

import (
	"cmp"
	"io"
	"net/url"
	"strings"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/security/audit"
	"github.com/berthd/berth/server/internal/security/oidc"
	"github.com/berthd/berth/server/internal/security/people"
	"github.com/berthd/berth/server/internal/security/people/directory"
)

// AuthMode selects how a server treats credentials.
type AuthMode string

// The auth modes.
const (
	// AuthOff ignores tokens and admits every call.
	AuthOff AuthMode = "off"
	// AuthPermissive checks the credentials that are presented, and admits calls without any.
	AuthPermissive AuthMode = "permissive"
	// AuthEnforce requires credentials.
	AuthEnforce AuthMode = "enforce"
)

// OIDCConfig describes an OpenID Connect provider and the permissions of its users.
type OIDCConfig = oidc.Config

// LDAPConfig describes an LDAP directory and the permissions of its users.
type LDAPConfig = directory.Config

// AuthConfig configures access control. The zero value turns it off.
type AuthConfig struct {
	Mode AuthMode
	// Enforced reports whether the cluster requires credentials, which overrides Mode. May be nil.
	Enforced func() bool
	// Dir is the server directory from which admin tokens are imported. May be empty.
	Dir string
	// Audit receives the audit log. May be nil.
	Audit io.Writer
	// RateLimit is the default limit of a token in requests per second. Zero means no limit.
	RateLimit uint32
	// OIDC may be nil.
	OIDC *OIDCConfig
	// LDAP may be nil.
	LDAP *LDAPConfig
	// RequireSecondFactor denies local and directory users everything until they have registered one.
	RequireSecondFactor bool
	// ConsoleURL is the address of the console in invitations. The default is the leader's.
	ConsoleURL string
	// VerifyPeer rejects a server or node whose certificate was revoked. May be nil.
	VerifyPeer func(identity.Principal) error
}

// EffectiveMode returns the stricter of Mode and the cluster's mode.
func (c AuthConfig) EffectiveMode() AuthMode {
	if c.Mode != AuthEnforce && c.Enforced != nil && c.Enforced() {
		return AuthEnforce
	}
	return cmp.Or(c.Mode, AuthOff)
}

// accessControl is the state that all calls share.
type accessControl struct {
	AuthConfig
	log       *audit.Log
	provider  *oidc.Client
	directory *directory.Client
	rules     people.Rules
	limiters  limiters
}

func newAccessControl(c Config) (_ *accessControl, err error) {
	ac := &accessControl{AuthConfig: c.Auth, log: audit.New(c.Auth.Audit, c.Logger)}
	switch ac.Mode = cmp.Or(ac.Mode, AuthOff); ac.Mode {
	case AuthOff, AuthPermissive:
	case AuthEnforce:
		if c.ServerTLS == nil {
			return nil, problem.New(problem.Invalid, "auth.mode", `"enforce" requires TLS, which identifies servers and nodes`).
				WithRemedy("run `berth cluster init` or `berth cluster join` first")
		}
	default:
		return nil, problem.New(problem.Invalid, "auth.mode", "unknown mode %q", ac.Mode).WithRemedy("use off, permissive or enforce")
	}
	if u, err := url.Parse(ac.ConsoleURL); ac.ConsoleURL != "" && (err != nil || u.Scheme != "https" || u.Host == "" || !strings.HasPrefix("/ui/", u.Path)) {
		return nil, problem.New(problem.Invalid, "auth.console_url", "invalid console URL %q", ac.ConsoleURL).
			WithRemedy(`use a URL such as "https://berth.example.org:7460/ui/"`)
	}
	ac.rules.RequireSecondFactor = ac.RequireSecondFactor
	if ac.LDAP != nil {
		if ac.directory, err = directory.New(*ac.LDAP); err != nil {
			return nil, err
		}
		ac.rules.HasDirectory, ac.rules.LDAPGroups = true, ac.LDAP.Groups
	}
	if ac.OIDC != nil {
		ac.rules.OIDCGroups = ac.OIDC.Groups
		ac.provider, err = oidc.New(*ac.OIDC)
	}
	return ac, err
}

func errAuthOff() error {
	return problem.New(problem.Conflict, "", "access control is off on this server").
		WithRemedy(`set auth.mode to "permissive" or "enforce" on every server`)
}
