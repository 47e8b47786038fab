package health

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxBody is the number of response bytes that are read.
const maxBody = 64 << 10

// clients are shared by all checks of a node. Connections are not reused between runs.
type clients struct{ strict, lax *http.Client }

func newClients() clients {
	client := func(lax bool) *http.Client {
		return &http.Client{
			Transport: &http.Transport{
				DisableKeepAlives: true,
				DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
					return dialerOf(ctx)(ctx, network, address)
				},
				// Contact the service directly, without a proxy or a protocol upgrade.
				Proxy:                  nil,
				MaxResponseHeaderBytes: maxBody,
				TLSClientConfig:        &tls.Config{InsecureSkipVerify: lax}, //nolint:gosec // set by tls_skip_verify in the job spec
			},
			CheckRedirect: redirect,
		}
	}
	return clients{client(false), client(true)}
}

// redirect follows up to five redirects, and only on the same host, because a check tests one
// instance. Any other redirect is treated as the final response.
func redirect(req *http.Request, via []*http.Request) error {
	if req.URL.Host != via[0].URL.Host || len(via) > 5 {
		return http.ErrUseLastResponse
	}
	return nil
}

// httpCheck passes if the response has an expected status.
type httpCheck struct {
	client      *http.Client
	method, url string
	headers     map[string]string
	body        string
	expect      berthv1.Statuses
}

func (p *Pool) newHTTP(c *berthv1.Check, address string) Prober {
	h := &httpCheck{client: p.clients.strict, method: c.GetMethod(), headers: c.GetHeaders(), body: c.GetBody()}
	if c.GetTlsSkipVerify() {
		h.client = p.clients.lax
	}
	if h.method == "" {
		h.method = http.MethodGet
	}
	expect := c.GetExpectStatus()
	if expect == "" {
		expect = "200-399"
	}
	h.expect, _ = berthv1.ParseStatuses(expect) // validated with the spec; an invalid list matches nothing
	scheme := "http://"
	if c.GetTls() {
		scheme = "https://"
	}
	h.url = scheme + address + "/" + strings.TrimPrefix(c.GetPath(), "/")
	return h
}

func (h *httpCheck) Probe(ctx context.Context) Outcome {
	req, err := http.NewRequestWithContext(ctx, h.method, h.url, strings.NewReader(h.body))
	if err != nil {
		return Outcome{Output: err.Error()}
	}
	req.Header.Set("User-Agent", "berth-check")
	for k, v := range h.headers {
		req.Header.Set(k, v)
		if strings.EqualFold(k, "host") {
			req.Host = v
		}
	}
	resp, err := h.client.Do(req)
	if err != nil {
		if outer := (*url.Error)(nil); errors.As(err, &outer) && !outer.Timeout() {
			err = outer.Err
		}
		return netErrorOutcome(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxBody))
	text := "status " + resp.Status
	if excerpt := strings.TrimSpace(string(body[:min(len(body), maxOutput)])); excerpt != "" {
		text += ": " + excerpt
	}
	if err != nil {
		return Outcome{Output: fmt.Sprintf("status %s, but reading the body failed: %s", resp.Status, netErrorText(err))}
	}
	return Outcome{OK: h.expect.Has(resp.StatusCode), Output: text}
}
