package people

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net"
	"net/url"

	"github.com/go-webauthn/webauthn/protocol"
	"github.com/go-webauthn/webauthn/webauthn"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A passkey is bound to the origin at which its user registered it, so the servers need not know
// the console's names. The browser signs the origin of the page, which defeats phishing.

// maxPasskeyResponse bounds a browser's response, in bytes.
const maxPasskeyResponse = 32 << 10

// passkeyUser is a user with the passkeys of one origin.
type passkeyUser struct {
	*berthv1.User
	names       []string // of the credentials
	credentials []webauthn.Credential
}

func (u passkeyUser) WebAuthnID() []byte                         { return []byte(u.GetId()) }
func (u passkeyUser) WebAuthnName() string                       { return u.GetName() }
func (u passkeyUser) WebAuthnDisplayName() string                { return cmp.Or(u.GetDisplayName(), u.GetName()) }
func (u passkeyUser) WebAuthnCredentials() []webauthn.Credential { return u.credentials }

func (a *account) passkeysAt(origin string) (passkeyUser, error) {
	u := passkeyUser{User: a.User}
	for _, f := range a.GetSecondFactors() {
		if f.GetKind() != berthv1.SecondFactor_passkey || f.GetOrigin() != origin {
			continue
		}
		var c webauthn.Credential
		if err := json.Unmarshal(a.secrets.GetSecondFactors()[f.GetName()].GetPasskey(), &c); err != nil {
			return u, problem.New(problem.Internal, "", "cannot read passkey %q: %w", f.GetName(), err)
		}
		u.names, u.credentials = append(u.names, f.GetName()), append(u.credentials, c)
	}
	return u, nil
}

// passkeySession is a registration or a login that waits for the browser's response.
type passkeySession struct {
	origin string
	party  *webauthn.WebAuthn
	user   passkeyUser
	data   *webauthn.SessionData
}

func (a *account) newPasskeySession(origin string) (s passkeySession, err error) {
	u, err := url.Parse(origin)
	if err != nil || !isText(origin) || origin != u.Scheme+"://"+u.Host || u.Hostname() == "" || net.ParseIP(u.Hostname()) != nil ||
		u.Scheme != "https" && (u.Scheme != "http" || u.Hostname() != "localhost") {
		return s, problem.New(problem.Invalid, "origin", "passkeys do not work at %.80q", origin).
			WithRemedy("open the console by a DNS name over HTTPS, or use an authenticator app")
	}
	// The password is the other factor, so the authenticator need not verify the user.
	s.party, err = webauthn.New(&webauthn.Config{
		RPID: u.Hostname(), RPDisplayName: issuer, RPOrigins: []string{origin}, AttestationPreference: protocol.PreferNoAttestation,
		AuthenticatorSelection: protocol.AuthenticatorSelection{UserVerification: protocol.VerificationDiscouraged},
	})
	if err != nil {
		return s, problem.New(problem.Invalid, "origin", "passkeys do not work at %.80q: %w", origin, err)
	}
	s.origin = origin
	s.user, err = a.passkeysAt(origin)
	return s, err
}

func (a *account) startPasskeyRegistration(origin string) (s passkeySession, options string, err error) {
	if s, err = a.newPasskeySession(origin); err != nil {
		return s, "", err
	}
	creation, data, err := s.party.BeginRegistration(s.user, webauthn.WithExclusions(webauthn.Credentials(s.user.credentials).CredentialDescriptors()))
	if err != nil {
		return s, "", err
	}
	s.data = data
	encoded, err := json.Marshal(creation.Response)
	return s, string(encoded), err
}

// register verifies the response to a registration, and returns the credential record.
func (s passkeySession) register(response string) ([]byte, error) {
	if len(response) > maxPasskeyResponse {
		return nil, problem.New(problem.Invalid, "passkey", "the response exceeds %d KiB", maxPasskeyResponse>>10)
	}
	parsed, err := protocol.ParseCredentialCreationResponseBytes([]byte(response))
	var c *webauthn.Credential
	if err == nil {
		c, err = s.party.CreateCredential(s.user, *s.data, parsed)
	}
	if err != nil {
		return nil, problem.New(problem.Invalid, "passkey", "the passkey was refused: %w", err).WithRemedy("start again")
	}
	// Attestations and hints are not needed again, and their size is the client's choice.
	c.Attestation, c.Transport = webauthn.CredentialAttestation{}, c.Transport[:min(len(c.Transport), 8)]
	return json.Marshal(c)
}

// startPasskeyLogin returns no options if the user has no passkey for the origin.
func (a *account) startPasskeyLogin(origin string) (s passkeySession, options string, err error) {
	if user, err := a.passkeysAt(origin); err != nil || len(user.credentials) == 0 {
		return s, "", err
	}
	if s, err = a.newPasskeySession(origin); err != nil {
		return s, "", err
	}
	assertion, data, err := s.party.BeginLogin(s.user)
	if err != nil {
		return s, "", err
	}
	s.data = data
	encoded, err := json.Marshal(assertion.Response)
	return s, string(encoded), err
}

// usePasskey verifies the response to a challenge against the user's current passkeys, and records
// the signature counter.
func (a *account) usePasskey(s passkeySession, response string) error {
	user, err := a.passkeysAt(s.origin)
	if err != nil {
		return err
	}
	parsed, err := protocol.ParseCredentialRequestResponseBytes([]byte(response))
	var c *webauthn.Credential
	if err == nil {
		c, err = s.party.ValidateLogin(user, *s.data, parsed)
	}
	if err != nil {
		return problem.New(problem.Unauthenticated, "", "the passkey was refused: %w", err)
	}
	if c.Authenticator.CloneWarning {
		return problem.New(problem.Unauthenticated, "", "the passkey's signature counter did not increase, so it may have been copied").
			WithRemedy("log in with a recovery code, and replace the passkey")
	}
	for i, stored := range user.credentials {
		if bytes.Equal(stored.ID, c.ID) {
			a.secrets.GetSecondFactors()[user.names[i]].Passkey, err = json.Marshal(c)
		}
	}
	return err
}
