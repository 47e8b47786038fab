package api

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-webauthn/webauthn/protocol/webauthncbor"
	"github.com/pquerna/otp/totp"
)

func (c userCluster) totpCode(key string) string {
	code, err := totp.GenerateCode(key, time.Now())
	noError(c.t, err)
	return code
}

// addTOTP registers an authenticator app, and returns its key and any new recovery codes.
func (c userCluster) addTOTP(login string) (key string, codes []string) {
	c.t.Helper()
	key = c.post(login, "account/second-factors/start", object{"password": goodPassword, "kind": "totp"}).want(c.t, 200)["totp_key"].(string)
	c.post(login, "account/second-factors/finish", object{"code": "12345"}).contains(c.t, 400, "the code is wrong")
	for _, code := range c.post(login, "account/second-factors/finish", object{"code": c.totpCode(key)}).want(c.t, 200)["codes"].([]any) {
		codes = append(codes, code.(string))
	}
	return key, codes
}

func TestTOTPAndRecoveryCodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newUserCluster(t)
		c.addUser("alice", "viewer")
		login := c.login("alice", nil)
		c.post(login, "account/second-factors/start", object{"password": "a wrong guess", "kind": "totp"}).want(t, 403)
		key, codes := c.addTOTP(login)
		if r := c.attempt("alice", nil); !strings.Contains(r.body, `"totp":true`) || strings.Contains(r.body, "berth_") || !strings.Contains(r.body, `"device_key":""`) {
			t.Errorf("a password alone got %s", r.body)
		}
		c.attempt("alice", object{"code": c.totpCode(key)}).contains(t, 401, "already used")
		time.Sleep(30 * time.Second)
		c.attempt("alice", object{"code": c.totpCode(key), "password": "a wrong guess"}).contains(t, 401, "wrong user name or password")
		c.login("alice", object{"code": c.totpCode(key)})
		c.attempt("alice", object{"code": c.totpCode(key)}).want(t, 401)

		// A caller with the password gets few guesses, and cannot block the recovery codes.
		for range 8 {
			c.attempt("alice", object{"code": "1234567"}).want(t, 401)
		}
		time.Sleep(time.Minute)
		c.attempt("alice", object{"code": c.totpCode(key)}).want(t, 429)
		c.login("alice", object{"code": strings.ToUpper(codes[0])})
		c.attempt("alice", object{"code": codes[0]}).want(t, 401)
		c.rest(login, "GET", "/v1/auth/caller", "").contains(t, 200, `"recovery_codes_left":9`)
		fresh := c.post(login, "account/recovery-codes", object{"password": goodPassword}).want(t, 200)["codes"].([]any)
		c.attempt("alice", object{"code": codes[1]}).want(t, 401)
		c.login("alice", object{"code": fresh[0]})

		// The link of a reset does not bypass the second factor, unless the administrator removes it.
		for _, remove := range []bool{false, true} {
			invitation := invitationOf(c.manage("users/alice/reset", object{"second_factors": remove}))
			c.post("", "auth/invitation/accept", object{"invitation": invitation, "password": goodPassword}).want(t, 200)
			if r := c.attempt("alice", nil); strings.Contains(r.body, "berth_") != remove {
				t.Errorf("second_factors = %v: got %s", remove, r.body)
			}
		}
	})
}

func TestRequiredSecondFactor(t *testing.T) {
	c := newUserCluster(t, func(cfg *Config) { cfg.Auth.RequireSecondFactor = true })
	c.addUser("alice", "admin")
	login, other := c.login("alice", nil), c.login("alice", nil)
	c.rest(login, "GET", "/v1/auth/caller", "").contains(t, 200, `"needs_second_factor":true`)
	ctx, conn := withToken(t.Context(), login), c.connect(c.follower, c.asUser)
	var admitted []string
	for name, m := range serverMethods() {
		if r, ok := c.leader.api.permissions[name]; !ok || r.Public || r.Peer != 0 || name == "AuthService/Logout" {
			continue
		}
		if _, err := invokeMethod(ctx, conn, m, sampleRequest(m)); !strings.Contains(fmt.Sprint(err), "requires a second factor") {
			admitted = append(admitted, name)
		}
	}
	if slices.Sort(admitted); fmt.Sprint(admitted) != "[AuthService/GetCaller UserService/FinishSecondFactor UserService/StartSecondFactor]" {
		t.Errorf("admitted %v", admitted)
	}
	c.addTOTP(login)
	c.rest(login, "GET", shopJobs, "").want(t, 200)
	c.rest(other, "GET", shopJobs, "").contains(t, 401, "revoked")
	remove := object{"password": goodPassword, "name": "totp"}
	c.post(login, "account/second-factors/remove", remove).contains(t, 409, "add another one first")
	if _, codes := c.addTOTP(login); len(codes) > 0 {
		t.Error("a further second factor replaced the recovery codes")
	}
	c.post(login, "account/second-factors/remove", remove).contains(t, 200, `"totp-2"`)
}

// authenticator is a passkey for berth.example.test, together with its browser.
type authenticator struct {
	t   *testing.T
	key *ecdsa.PrivateKey
}

// respond answers creation or request options on a page of the origin.
func (a authenticator) respond(options any, origin string, counter byte) string {
	var o struct {
		Challenge string
		User      any
	}
	noError(a.t, json.Unmarshal([]byte(options.(string)), &o))
	encode, id := base64.RawURLEncoding.EncodeToString, []byte("0123456789abcdef")
	party := sha256.Sum256([]byte("berth.example.test"))
	data, ceremony, reply := append(party[:], 0x01, 0, 0, 0, counter), "get", object{}
	if o.User != nil {
		point, _ := a.key.PublicKey.Bytes()
		public, _ := webauthncbor.Marshal(map[int]any{1: 2, 3: -7, -1: 1, -2: point[1:33], -3: point[33:]})
		data[32], ceremony = 0x41, "create"
		attestation, _ := webauthncbor.Marshal(object{"fmt": "none", "attStmt": object{}, "authData": slices.Concat(data, make([]byte, 16), []byte{0, 16}, id, public)})
		reply["attestationObject"] = encode(attestation)
	}
	client := fmt.Appendf(nil, `{"type":"webauthn.%s","challenge":%q,"origin":%q}`, ceremony, o.Challenge, origin)
	clientHash := sha256.Sum256(client)
	signed := sha256.Sum256(slices.Concat(data, clientHash[:]))
	signature, err := ecdsa.SignASN1(rand.Reader, a.key, signed[:])
	noError(a.t, err)
	reply["clientDataJSON"], reply["authenticatorData"], reply["signature"] = encode(client), encode(data), encode(signature)
	credential, _ := json.Marshal(object{"id": encode(id), "rawId": encode(id), "type": "public-key", "response": reply})
	return string(credential)
}

func TestPasskey(t *testing.T) {
	const origin, lookalike = "https://berth.example.test:7460", "https://berth.example.test:7461"
	c := newUserCluster(t)
	c.addUser("alice", "viewer")
	login := c.login("alice", nil)
	newAuthenticator := func() authenticator {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		noError(t, err)
		return authenticator{t, key}
	}
	start := func(origin string) response {
		return c.post(login, "account/second-factors/start", object{"password": goodPassword, "kind": "passkey", "origin": origin})
	}
	start("https://192.0.2.7:7460").contains(t, 400, "by a DNS name")
	own := newAuthenticator()
	c.post(login, "account/second-factors/finish", object{"passkey": own.respond(start(origin).want(t, 200)["passkey_options"], origin, 1)}).want(t, 200)

	challenge := func(origin string) any {
		return c.attempt("alice", object{"origin": origin}).want(t, 200)["challenge"].(map[string]any)["passkey_options"]
	}
	if options := challenge(lookalike); options != "" {
		t.Errorf("another origin got %v", options)
	}
	c.attempt("alice", object{"passkey": own.respond(challenge(origin), lookalike, 2)}).contains(t, 401, "origin")
	c.attempt("alice", object{"passkey": newAuthenticator().respond(challenge(origin), origin, 2)}).contains(t, 401, "signature")
	answer := own.respond(challenge(origin), origin, 2)
	c.login("alice", object{"passkey": answer})
	c.attempt("alice", object{"passkey": answer}).contains(t, 401, "already used")
	c.attempt("alice", object{"passkey": own.respond(challenge(origin), origin, 2)}).contains(t, 401, "may have been copied")
	c.attempt("alice", object{"code": "000000"}).want(t, 401)
}
