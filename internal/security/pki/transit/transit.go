// Package transit is a client of the transit secrets engine of Vault and OpenBao. It needs only the
// capability "update" on the paths MOUNT/encrypt/KEY and MOUNT/decrypt/KEY. Package pki uses it to
// wrap the key that encrypts a server's secrets.
package transit

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	requestTimeout = 5 * time.Second
	maxResponse    = 64 << 10
	maxToken       = 8 << 10
)

// payload is the body of a request, and the data of a response.
type payload struct {
	Plaintext  []byte `json:"plaintext,omitempty"`
	Ciphertext string `json:"ciphertext,omitempty"`
}

// Encrypt encrypts with the latest version of the service's key. Its errors have the kind Unavailable.
func Encrypt(ctx context.Context, s *berthv1.KeyService, plaintext []byte) (ciphertext string, _ error) {
	data, err := call(ctx, s, "encrypt", payload{Plaintext: plaintext})
	if err == nil && KeyVersion(data.Ciphertext) == 0 {
		err = errors.New("the response has no ciphertext")
	}
	return data.Ciphertext, unavailable(s, "encrypt", err)
}

// Decrypt reverses Encrypt. Its errors have the kind Unavailable.
func Decrypt(ctx context.Context, s *berthv1.KeyService, ciphertext string) ([]byte, error) {
	data, err := call(ctx, s, "decrypt", payload{Ciphertext: ciphertext})
	if err == nil && len(data.Plaintext) == 0 {
		err = errors.New("the response has no plaintext")
	}
	return data.Plaintext, unavailable(s, "decrypt", err)
}

// KeyVersion returns the version in a ciphertext such as "vault:v3:...", or 0.
func KeyVersion(ciphertext string) uint64 {
	parts := strings.SplitN(ciphertext, ":", 3)
	if len(parts) < 3 {
		return 0
	}
	version, _ := strconv.ParseUint(strings.TrimPrefix(parts[1], "v"), 10, 64)
	return version
}

func unavailable(s *berthv1.KeyService, operation string, err error) error {
	if err == nil {
		return nil
	}
	return problem.New(problem.Unavailable, "", "the key service %s cannot %s with key %q: %w", s.GetUrl(), operation, s.GetKey(), err)
}

func call(ctx context.Context, s *berthv1.KeyService, operation string, in payload) (payload, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req, err := newRequest(ctx, s, operation, in)
	if err != nil {
		return payload{}, err
	}
	resp, err := newClient(s).Do(req)
	if err != nil {
		if wrapper, ok := errors.AsType[*url.Error](err); ok {
			err = wrapper.Err // without the URL, which the caller reports
		}
		return payload{}, explainTLS(err)
	}
	defer resp.Body.Close()
	var out struct {
		Data   payload  `json:"data"`
		Errors []string `json:"errors"`
	}
	err = json.NewDecoder(io.LimitReader(resp.Body, maxResponse)).Decode(&out)
	switch {
	case resp.StatusCode != http.StatusOK:
		return payload{}, statusError(resp.StatusCode, out.Errors)
	case err != nil:
		return payload{}, errors.New("the response is not that of a transit engine") // the decoder's error could quote a key
	}
	return out.Data, nil
}

// explainTLS adds the setting to check to a handshake error. The advice is part of the text, because
// only the text reaches the leader and the logs.
func explainTLS(err error) error {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("%w (specify the service's CA with -service-ca-file)", err)
	} else if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return fmt.Errorf("%w (the URL must use a name in the service's certificate)", err)
	}
	return err
}

func statusError(code int, messages []string) error {
	text := fmt.Sprintf("HTTP status %d", code)
	if len(messages) > 0 {
		text += fmt.Sprintf(": %.200q", strings.Join(strings.Fields(strings.Join(messages, "; ")), " "))
	}
	if code == http.StatusForbidden {
		text += " (check the mount, the key's name, and that the token may encrypt and decrypt with that key)"
	}
	return errors.New(text)
}

func newRequest(ctx context.Context, s *berthv1.KeyService, operation string, in payload) (*http.Request, error) {
	if err := Validate(s); err != nil { // an operator may have edited the key file
		return nil, err
	}
	body, _ := json.Marshal(in) // all fields are valid
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("%s/v1/%s/%s/%s", strings.TrimSuffix(s.GetUrl(), "/"), s.GetMount(), operation, s.GetKey()), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("X-Vault-Request", "true") // proxies can require it
	if s.GetNamespace() != "" {
		req.Header.Set("X-Vault-Namespace", s.GetNamespace())
	}
	if s.GetTokenFile() != "" {
		token, err := readToken(s.GetTokenFile())
		if err != nil {
			return nil, fmt.Errorf("cannot read the token: %w", err)
		}
		req.Header.Set("X-Vault-Token", token)
	}
	return req, nil
}

func readToken(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	} else if !info.Mode().IsRegular() || info.Size() > maxToken {
		return "", fmt.Errorf("%s is not a regular file of at most %d KiB", path, maxToken>>10)
	}
	data, err := os.ReadFile(path)
	words := strings.Fields(string(data))
	if err != nil {
		return "", err
	} else if len(words) != 1 {
		return "", fmt.Errorf("%s must contain only a token", path)
	}
	return words[0], nil
}

func newClient(s *berthv1.KeyService) *http.Client {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if s.GetCa() != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(s.GetCa()))
	}
	return &http.Client{
		Transport: &http.Transport{TLSClientConfig: config, MaxResponseHeaderBytes: maxResponse, DisableKeepAlives: true},
		// A redirect would send the token to a URL that no operator has configured.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}
