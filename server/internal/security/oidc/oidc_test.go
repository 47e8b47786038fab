package oidc

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/oauth2-proxy/mockoidc"
	"golang.org/x/oauth2"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func startProvider(t *testing.T) (*mockoidc.MockOIDC, *Client) {
	provider := must(mockoidc.Run())
	t.Cleanup(func() { _ = provider.Shutdown() })
	return provider, must(New(Config{
		Issuer: provider.Issuer(), ClientID: provider.ClientID, ClientSecret: provider.ClientSecret,
		Groups: map[string][]string{"engineering": {"developer:shop"}, "design": {"viewer"}, "sre": {"operator"}},
	}))
}

// wantLogin checks that the login's error contains want, or that its groups equal it.
func wantLogin(t *testing.T, c *Client, q *berthv1.LoginRequest, want string) {
	t.Helper()
	user, err := c.Login(t.Context(), q)
	if err == nil && strings.Join(user.Groups, ",") != want || err != nil && (!strings.Contains(err.Error(), want) || c.config.ClientSecret != "" && strings.Contains(err.Error(), c.config.ClientSecret)) {
		t.Errorf("got %v, %v; want %q", user, err, want)
	}
}

func TestAuthorizationCode(t *testing.T) {
	for want, change := range map[string]func(*Client, *berthv1.LoginRequest){
		"engineering,design":              func(*Client, *berthv1.LoginRequest) {},
		"another login":                   func(_ *Client, q *berthv1.LoginRequest) { q.Nonce = "other" },
		"invalid_grant":                   func(_ *Client, q *berthv1.LoginRequest) { q.CodeVerifier = oauth2.GenerateVerifier() },
		"invalid_client":                  func(c *Client, _ *berthv1.LoginRequest) { c.config.ClientSecret = "outdated-secret" },
		"rejected the authorization code": func(c *Client, q *berthv1.LoginRequest) { must(c.Login(t.Context(), q)) },
	} {
		_, c := startProvider(t)
		q := &berthv1.LoginRequest{RedirectUri: "http://127.0.0.1/callback", Nonce: "n", CodeVerifier: oauth2.GenerateVerifier()}
		url := must(c.AuthURL(t.Context(), &berthv1.StartLoginRequest{
			RedirectUri: q.GetRedirectUri(), State: "s", Nonce: "n", CodeChallenge: oauth2.S256ChallengeFromVerifier(q.GetCodeVerifier()),
		}))
		// A bare transport does not follow the redirect.
		resp, err := http.DefaultTransport.RoundTrip(must(http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)))
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		q.Code = must(resp.Location()).Query().Get("code")
		change(c, q)
		wantLogin(t, c, q, want)
	}
}

func TestIDToken(t *testing.T) {
	provider, c := startProvider(t)
	sign := func(key *mockoidc.Keypair, claim string, value any) *berthv1.LoginRequest {
		claims := jwt.MapClaims{"iss": provider.Issuer(), "aud": provider.ClientID, "sub": "ci", "exp": time.Now().Add(time.Hour).Unix(), "groups": "sre"}
		claims[claim] = value
		return &berthv1.LoginRequest{IdToken: must(key.SignJWT(claims))}
	}
	wantLogin(t, c, sign(provider.Keypair, "sub", "ci"), "sre")
	wantLogin(t, c, sign(provider.Keypair, "exp", 1), "expired")
	wantLogin(t, c, sign(provider.Keypair, "aud", "another-app"), "audience")
	wantLogin(t, c, sign(provider.Keypair, "iss", "another-issuer"), "different provider")
	wantLogin(t, c, sign(provider.Keypair, "groups", []string{"sales"}), "no group")
	wantLogin(t, c, sign(must(mockoidc.RandomKeypair(2048)), "sub", "ci"), "signature")
	wantLogin(t, c, &berthv1.LoginRequest{IdToken: "text"}, "malformed")
}
