package image

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"
)

// rateLimitError replaces an HTTP 429 response, which containerd would retry without a delay.
type rateLimitError struct{ retryAfter time.Duration }

func (*rateLimitError) Error() string { return "the registry is rate-limiting this node (HTTP 429)" }

// transport fails requests that stall or are rate-limited. A slow download continues for as long
// as data arrives.
type transport struct {
	next         http.RoundTripper
	stallTimeout time.Duration
}

func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	timer := time.AfterFunc(t.stallTimeout, func() { cancel(fmt.Errorf("the registry sent no data for %s", t.stallTimeout)) })
	resp, err := t.next.RoundTrip(req.WithContext(ctx))
	timer.Stop()
	if err != nil {
		cancel(err)
		return nil, context.Cause(ctx)
	}
	resp.Body = &watchedBody{ReadCloser: resp.Body, ctx: ctx, cancel: cancel, timer: timer, timeout: t.stallTimeout}
	if resp.StatusCode == http.StatusTooManyRequests {
		resp.Body.Close()
		seconds, _ := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 32)
		return nil, &rateLimitError{retryAfter: time.Duration(seconds) * time.Second}
	}
	return resp, nil
}

// watchedBody runs the stall timer during each Read.
type watchedBody struct {
	io.ReadCloser
	ctx     context.Context
	cancel  context.CancelCauseFunc
	timer   *time.Timer
	timeout time.Duration
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.timeout)
	defer b.timer.Stop()
	n, err := b.ReadCloser.Read(p)
	if err != nil && b.ctx.Err() != nil {
		err = context.Cause(b.ctx)
	}
	return n, err
}

func (b *watchedBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
