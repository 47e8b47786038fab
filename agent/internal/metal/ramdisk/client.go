package ramdisk

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/metal/order"
)

const requestTimeout = 30 * time.Second

// client calls the conductor with this boot's token.
type client struct {
	url, token string
	http       *http.Client
}

func newClient(params order.Boot) *client {
	// Keepalives detect a crash of the conductor's host during a download.
	dialer := &net.Dialer{Timeout: 10 * time.Second, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 5 * time.Second, Count: 4}}
	config := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // the pin replaces the check of chain, name and dates
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 || order.Pin(state.PeerCertificates[0]) != params.Pin {
				return errors.New("the conductor's key does not match berth.pin")
			}
			return nil
		},
	}
	return &client{url: params.URL, token: rand.Text(), http: &http.Client{
		Transport:     &http.Transport{DialContext: dialer.DialContext, TLSClientConfig: config, ReadBufferSize: 64 << 10},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// statusError is a response other than 2xx.
type statusError struct {
	code int
	text string
}

func (e *statusError) Error() string { return fmt.Sprintf("status %d: %s", e.code, e.text) }

func hasStatus(err error, code int) bool {
	status, ok := errors.AsType[*statusError](err)
	return ok && status.code == code
}

func (c *client) do(ctx context.Context, method, path string, body []byte) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	request.Header.Set("Content-Type", "application/json")
	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode/100 != 2 {
		defer response.Body.Close()
		text, _ := io.ReadAll(io.LimitReader(response.Body, 512))
		return nil, &statusError{response.StatusCode, strings.TrimSpace(string(text))}
	}
	return response.Body, nil
}

// fetch is an image.Fetch.
func (c *client) fetch(ctx context.Context, path string) (io.ReadCloser, error) {
	return c.do(ctx, http.MethodGet, path, nil)
}

// post sends a message, and decodes the response into reply unless that is nil.
func (c *client) post(ctx context.Context, path string, message, reply any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	data, err := json.Marshal(message)
	if err != nil {
		return err
	}
	body, err := c.do(ctx, http.MethodPost, path, data)
	if err != nil {
		return err
	}
	defer body.Close()
	if data, err = io.ReadAll(io.LimitReader(body, order.MaxMessage)); err != nil || reply == nil {
		return err
	}
	return json.Unmarshal(data, reply)
}
