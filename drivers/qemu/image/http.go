package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// maxAttempts limits consecutive attempts that receive no data.
	maxAttempts = 5
	// stallTimeout is the timeout for a source that sends nothing.
	stallTimeout = time.Minute
)

// newClient returns a client with timeouts for every phase except reading the body, which attempt
// limits with stallTimeout.
func newClient(policy *egress.Policy) *http.Client {
	return &http.Client{
		Transport: policy.Guard(&http.Transport{
			Proxy:                 http.ProxyFromEnvironment,
			DialContext:           (&net.Dialer{Timeout: 30 * time.Second}).DialContext,
			TLSHandshakeTimeout:   30 * time.Second,
			ResponseHeaderTimeout: stallTimeout,
			IdleConnTimeout:       time.Minute,
			DisableCompression:    true, // the checksum applies to the bytes as served
			ForceAttemptHTTP2:     true,
		}),
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			if len(via) >= 10 {
				return errors.New("more than 10 redirects")
			}
			if via[0].URL.Scheme == "https" && r.URL.Scheme != "https" {
				return fmt.Errorf("refusing a redirect from https to %s", r.URL.Redacted())
			}
			return nil
		},
	}
}

// httpOrigin is an HTTP or HTTPS URL.
type httpOrigin struct {
	client *http.Client
	url    *url.URL
	// validator is the ETag or Last-Modified value of the partial download, for If-Range.
	validator string
	// joined is set if peers have provided the first bytes. The digest then detects a changed file.
	joined bool
}

func (o *httpOrigin) String() string { return o.url.Redacted() }

func (o *httpOrigin) do(ctx context.Context, method string, header http.Header) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, method, o.url.String(), nil)
	if err != nil {
		return nil, problem.New(problem.Invalid, "image", "%w", err)
	}
	r.Header = header
	resp, err := o.client.Do(r)
	if err != nil {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if blocked, ok := errors.AsType[*problem.Error](err); ok {
			return nil, blocked
		}
		var u *url.Error // drop the URL, which may contain a password
		if errors.As(err, &u) {
			err = u.Err
		}
		return nil, problem.New(problem.Unavailable, "image", "%w", err)
	}
	if resp.StatusCode/100 == 2 {
		return resp, nil
	}
	_ = resp.Body.Close()
	kind := problem.Invalid
	switch {
	case resp.StatusCode == http.StatusNotFound:
		kind = problem.NotFound
	case resp.StatusCode/100 == 5, resp.StatusCode == http.StatusTooManyRequests, resp.StatusCode == http.StatusRequestTimeout:
		kind = problem.Unavailable
	}
	return nil, problem.New(kind, "image", "the server responded with %s", resp.Status)
}

// validator returns the response header that identifies the content's version.
func validator(h http.Header) string {
	if tag := h.Get("ETag"); tag != "" {
		return tag
	}
	return h.Get("Last-Modified")
}

func (o *httpOrigin) version(ctx context.Context) (string, error) {
	resp, err := o.do(ctx, http.MethodHead, http.Header{})
	if err != nil {
		if k := problem.KindOf(err); k == problem.Invalid || k == problem.NotFound {
			return "", nil // the server may support only GET, which reports any real error
		}
		return "", err
	}
	_ = resp.Body.Close()
	if tag := validator(resp.Header); tag != "" {
		return tag + " " + resp.Header.Get("Content-Length"), nil
	}
	return "", nil
}

func (o *httpOrigin) fetch(ctx context.Context, d *download) error {
	o.joined = d.size > 0
	return retry(ctx, d, func() error { return o.attempt(ctx, d) })
}

// attempt downloads the rest of the image, resuming at d.size.
func (o *httpOrigin) attempt(ctx context.Context, d *download) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	header := http.Header{}
	if d.size > 0 {
		header.Set("Range", fmt.Sprintf("bytes=%d-", d.size))
		if !o.joined || o.validator != "" {
			header.Set("If-Range", o.validator)
		}
	}
	resp, err := o.do(ctx, http.MethodGet, header)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	resumed := resp.StatusCode == http.StatusPartialContent
	if d.size > 0 && !resumed {
		return problem.New(problem.Conflict, "image", "the download was interrupted, and the server cannot resume it")
	}
	o.validator = validator(resp.Header)
	if resp.ContentLength > 0 {
		if err := d.expect(d.size + resp.ContentLength); err != nil {
			return err
		}
	}
	stallTimer := time.AfterFunc(stallTimeout, func() {
		cancel(problem.New(problem.Unavailable, "image", "no data received for %s", stallTimeout))
	})
	defer stallTimer.Stop()
	_, err = io.Copy(d, &stallReader{Reader: resp.Body, timer: stallTimer})
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, io.ErrUnexpectedEOF), errors.As(err, new(net.Error)):
		return problem.New(problem.Unavailable, "image", "the download was interrupted after %s: %w", bytesize.Format(d.size), err)
	}
	return err
}

// stallReader resets a timer on every read.
type stallReader struct {
	io.Reader
	timer *time.Timer
}

func (w *stallReader) Read(p []byte) (int, error) {
	n, err := w.Reader.Read(p)
	if n > 0 {
		w.timer.Reset(stallTimeout)
	}
	return n, err
}

// retry repeats attempt with backoff while its error is transient. Receiving data resets the
// attempt count.
func retry(ctx context.Context, d *download, attempt func() error) error {
	backoff := delay.Doubling(time.Second, stallTimeout)
	for remaining, lastSize := maxAttempts, d.size; ; {
		err := attempt()
		if err == nil || !problem.Is(err, problem.Unavailable) {
			return err
		}
		if d.size > lastSize {
			remaining, lastSize = maxAttempts, d.size
			backoff.Reset()
		}
		if remaining--; remaining == 0 {
			return err
		}
		d.report("retrying: " + problem.From(err).Reason)
		if delay.Sleep(ctx, backoff.NextBackOff()) != nil {
			return context.Cause(ctx)
		}
	}
}
