package oidc

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/oauth2-proxy/mockoidc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// strictProvider lists its scopes, serves only public clients, and redeems any code for two tokens
// with the claims id and access.
type strictProvider struct {
	*httptest.Server
	key        *mockoidc.Keypair
	id, access string
}

func newStrictProvider(t *testing.T, scopes string) *strictProvider {
	p := &strictProvider{key: must(mockoidc.DefaultKeypair())}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case "/jwks":
			_, _ = w.Write(must(p.key.JWKS()))
		case "/token":
			if _, _, basic := r.BasicAuth(); basic {
				t.Error("a public client used basic authentication")
			}
			fmt.Fprintf(w, `{"token_type":"Bearer","id_token":%q,"access_token":%q}`, p.sign(p.id), p.sign(p.access))
		default:
			fmt.Fprintf(w, `{"issuer":"%[1]s","authorization_endpoint":"%[1]s/auth","token_endpoint":"%[1]s/token","jwks_uri":"%[1]s/jwks","scopes_supported":%s}`, p.URL, scopes)
		}
	}))
	t.Cleanup(p.Close)
	return p
}

func (p *strictProvider) sign(extra string) string {
	all := jwt.MapClaims{"iss": p.URL, "aud": "berth", "sub": "u1", "nonce": "n", "exp": time.Now().Add(time.Hour).Unix()}
	must(0, json.Unmarshal([]byte("{"+extra+"}"), &all))
	return must(p.key.SignJWT(all))
}

func (p *strictProvider) client(claim string) *Client {
	return must(New(Config{
		Issuer: p.URL, ClientID: "berth", GroupsClaim: claim, AuthorizedParties: []string{"ci"},
		Groups: map[string][]string{"sre": {"operator"}, "a@example.com": {"admin"}},
	}))
}

func TestVerifiedEmail(t *testing.T) {
	p := newStrictProvider(t, "[]")
	for claim, verified := range map[string]bool{
		`"name":"A"`: false, `"email_verified":false`: false, `"email_verified":true`: true, `"xms_edov":"1"`: true, `"email_verified":true,"xms_edov":false`: false,
	} {
		user, err := p.client("groups").Login(t.Context(), &berthv1.LoginRequest{IdToken: p.sign(`"groups":["sre"],"email":"a@example.com",` + claim)})
		if err != nil || (user.VerifiedEmail == "a@example.com") != verified {
			t.Errorf("%s: got %+v, %v", claim, user, err)
		}
	}
}

func TestDefaultScopes(t *testing.T) {
	for supported, want := range map[string]string{
		`["openid","email","profile"]`:          "openid profile email",
		`["openid","email","groups","profile"]`: "openid profile email groups",
		`["openid"]`:                            "openid",
		`null`:                                  "openid profile email groups",
	} {
		address := must(newStrictProvider(t, supported).client("").AuthURL(t.Context(),
			&berthv1.StartLoginRequest{RedirectUri: "http://127.0.0.1/", State: "s", Nonce: "n", CodeChallenge: "c"}))
		if got := must(url.Parse(address)).Query().Get("scope"); got != want {
			t.Errorf("provider with %s: requested %q, want %q", supported, got, want)
		}
	}
}

func TestClaims(t *testing.T) {
	p := newStrictProvider(t, "null")
	const email = `"email":"a@example.com"`
	for _, c := range []struct{ claim, id, access, want string }{
		{"realm_access.roles", `"realm_access":{"roles":["sre"]}`, "", "sre"},
		{"resource_access.my.app.roles", `"resource_access":{"my.app":{"roles":["sre"]}}`, "", "sre"},
		{"https://example.com/groups", `"https://example.com/groups":["sre"]`, "", "sre"},
		{"realm_access.roles", `"realm_access":"sre"`, "", "has no claim"},

		{"realm_access.roles", "", `"aud":"account","azp":"berth","realm_access":{"roles":["sre"]}`, "sre"},
		{"realm_access.roles", "", `"aud":"account","azp":"other","realm_access":{"roles":["sre"]}`, "has no claim"},
		{"realm_access.roles", "", `"sub":"u2","azp":"berth","realm_access":{"roles":["sre"]}`, "has no claim"},
		{"realm_access.roles", "", `"iss":"other","azp":"berth","realm_access":{"roles":["sre"]}`, "has no claim"},

		{"", `"_claim_names":{"groups":"src1"},"_claim_sources":{"src1":{"endpoint":"https://graph.invalid"}}`, "", "too many groups"},

		{"email", email + `,"email_verified":true`, "", "a@example.com"},
		{"email", email + `,"email_verified":"true"`, "", "a@example.com"},
		{"email", email, "", "a@example.com"},
		{"email", email + `,"email_verified":false`, "", "has not verified"},
		{"email", email + `,"email_verified":"false"`, "", "has not verified"},
		{"email", email + `,"xms_edov":false`, "", "has not verified"},
		{"", email + `,"email_verified":false,"groups":["sre"]`, "", "sre"},
		{"", email + `,"email_verified":false,"groups":[]`, "", `user "u1"`},

		{"", `"groups":"sre","azp":"berth","aud":["berth","other"]`, "", "sre"},
		{"", `"groups":"sre","azp":"ci"`, "", "sre"},
		{"", `"groups":"sre","azp":"other"`, "", "issued to client"},
		{"", `"groups":"sre","aud":["berth","other"]`, "", "several audiences"},
	} {
		p.id, p.access = c.id, c.access
		t.Run(c.want, func(t *testing.T) {
			wantLogin(t, p.client(c.claim), &berthv1.LoginRequest{Code: "c", CodeVerifier: "v", Nonce: "n", RedirectUri: "http://127.0.0.1/"}, c.want)
		})
	}
}
