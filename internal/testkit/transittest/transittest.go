// Package transittest runs a key service for tests: a mock of the transit API, or a real OpenBao or
// Vault in development mode. Both are behind a TLS front end that a test can take down.
package transittest

import (
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Service is a running key service with the key "berth".
type Service struct {
	// Settings reach the service with a token that may only encrypt and decrypt.
	Settings *berthv1.KeyService
	// Down makes the front end drop every request.
	Down atomic.Bool

	front  *httptest.Server
	rotate func() error
	stop   func()
}

// Rotate adds a version to the key.
func (s *Service) Rotate() error { return s.rotate() }

// Close stops the service.
func (s *Service) Close() {
	s.front.Close()
	s.stop()
}

func (s *Service) serve(dir, token string, backend http.Handler) (*Service, error) {
	s.front = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.Down.Load() {
			panic(http.ErrAbortHandler)
		}
		backend.ServeHTTP(w, r)
	}))
	s.Settings = &berthv1.KeyService{
		Url: s.front.URL, Mount: "transit", Key: "berth", TokenFile: filepath.Join(dir, "transit-token"),
		Ca: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.front.Certificate().Raw})),
	}
	return s, os.WriteFile(s.Settings.GetTokenFile(), []byte(token+"\n"), 0o600)
}

// Mock starts a mock, and writes its token file to dir.
func Mock(dir string) (*Service, error) {
	var version atomic.Int64
	var plaintexts sync.Map
	token := rand.Text()
	s := &Service{rotate: func() error { version.Add(1); return nil }, stop: func() {}}
	return s.serve(dir, token, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var in struct{ Plaintext, Ciphertext string }
		_ = json.NewDecoder(r.Body).Decode(&in)
		plaintext, known := plaintexts.Load(in.Ciphertext)
		status, body := http.StatusForbidden, `{"errors": ["permission denied"]}`
		switch {
		case r.Header.Get("X-Vault-Token") != token:
		case r.URL.Path == "/v1/transit/encrypt/berth":
			ciphertext := fmt.Sprintf("vault:v%d:%s", version.Load()+1, rand.Text())
			plaintexts.Store(ciphertext, in.Plaintext)
			status, body = http.StatusOK, fmt.Sprintf(`{"data": {"ciphertext": %q}}`, ciphertext)
		case r.URL.Path == "/v1/transit/decrypt/berth" && known:
			status, body = http.StatusOK, fmt.Sprintf(`{"data": {"plaintext": %q}}`, plaintext)
		case r.URL.Path == "/v1/transit/decrypt/berth":
			status, body = http.StatusBadRequest, `{"errors": ["cipher: message authentication failed"]}`
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}))
}

// Program returns the path of bao or vault, or "".
func Program() string {
	for _, name := range []string{"bao", "vault"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// Real starts Program on a loopback address, whose next port must also be free. It uploads policy,
// and writes the file with a token of that policy to dir.
func Real(dir, address, policy string) (*Service, error) {
	root, token := rand.Text(), rand.Text()
	cmd := exec.Command(Program(), "server", "-dev", "-dev-no-store-token", "-dev-root-token-id="+root, "-dev-listen-address="+address)
	cmd.Env = []string{"HOME=" + dir}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	post := func(path, body string) error {
		req, _ := http.NewRequest(http.MethodPost, "http://"+address+"/v1/"+path, strings.NewReader(body))
		req.Header.Set("X-Vault-Token", root)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if text, _ := io.ReadAll(resp.Body); resp.StatusCode >= 300 {
			return fmt.Errorf("%s: %s", path, text)
		}
		return nil
	}
	s := &Service{rotate: func() error { return post("transit/keys/berth/rotate", "{}") }, stop: func() { _, _ = cmd.Process.Kill(), cmd.Wait() }}
	for _, call := range [][2]string{
		{"sys/mounts/transit", `{"type": "transit"}`}, {"transit/keys/berth", "{}"}, {"sys/policies/acl/berth", fmt.Sprintf(`{"policy": %q}`, policy)},
		{"auth/token/create", fmt.Sprintf(`{"id": %q, "policies": ["berth"], "no_default_policy": true}`, token)},
	} {
		err := post(call[0], call[1])
		for try := 0; err != nil && try < 600; try++ {
			time.Sleep(100 * time.Millisecond)
			err = post(call[0], call[1])
		}
		if err != nil {
			s.stop()
			return nil, err
		}
	}
	return s.serve(dir, token, httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address}))
}
