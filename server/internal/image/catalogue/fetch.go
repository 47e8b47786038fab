package catalogue

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// stallTimeout is how long a server may send nothing.
	stallTimeout = time.Minute
	maxRedirects = 10
	maxSumsBytes = 1 << 20
	// MaxImageBytes bounds a download. The images are smaller than 2 GiB.
	MaxImageBytes = 16 << 30
)

// Checksum returns the publisher's checksum of an image, as "sha256:..." or "sha512:...".
func Checksum(ctx context.Context, image *berthv1.CloudImage) (string, error) {
	var sums bytes.Buffer
	if err := Fetch(ctx, image.GetChecksumUrl(), maxSumsBytes, &sums, func(_, _ int64) error { return nil }); err != nil {
		return "", err
	}
	file := path.Base(image.GetUrl())
	if sum := findChecksum(sums.String(), file); sum != "" {
		return sum, nil
	}
	return "", problem.New(problem.Unavailable, "name", "%s has no checksum for %s", image.GetChecksumUrl(), file).WithRemedy(importRemedy)
}

const importRemedy = "try again later, or download the image yourself and add it with berth image import"

// findChecksum reads lines in the formats "HEX  FILE", "HEX *FILE" and "SHA256 (FILE) = HEX". It ignores
// other lines, such as comments and a PGP signature.
func findChecksum(sums, file string) string {
	for line := range strings.Lines(sums) {
		var sum string
		switch f := strings.Fields(line); {
		case len(f) == 2 && strings.TrimPrefix(f[1], "*") == file:
			sum = f[0]
		case len(f) == 4 && (f[0] == "SHA256" || f[0] == "SHA512") && f[1] == "("+file+")" && f[2] == "=":
			sum = f[3]
		}
		switch raw, err := hex.DecodeString(sum); {
		case err != nil:
		case len(raw) == 32:
			return "sha256:" + hex.EncodeToString(raw)
		case len(raw) == 64:
			return "sha512:" + hex.EncodeToString(raw)
		}
	}
	return ""
}

// Fetch writes a URL's content of at most limit bytes to w, under the default URL policy. It calls
// progress after each write, with a total of 0 if the size is unknown.
func Fetch(ctx context.Context, url string, limit int64, w io.Writer, progress func(done, total int64) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(stallTimeout, func() { cancel(errors.New("the server has sent nothing for a minute")) })
	defer stalled.Stop()
	failed := func(err error) error {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return problem.New(problem.Unavailable, "name", "cannot download %s: %v", url, err).WithRemedy(importRemedy)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return failed(err)
	}
	req.Header.Set("Accept-Encoding", "identity")
	client := &http.Client{Transport: new(egress.Policy).Transport(), CheckRedirect: checkRedirect}
	defer client.CloseIdleConnections()
	resp, err := client.Do(req)
	if err != nil {
		return failed(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return failed(errors.New(resp.Status))
	}
	for buf, done := make([]byte, 256<<10), int64(0); ; {
		n, readErr := resp.Body.Read(buf)
		stalled.Reset(stallTimeout)
		if done += int64(n); done > limit {
			return failed(errors.New("the file is too large"))
		}
		if _, err := w.Write(buf[:n]); err != nil {
			return err
		}
		if err := progress(done, max(resp.ContentLength, 0)); err != nil || errors.Is(readErr, io.EOF) {
			return err
		}
		if readErr != nil {
			return failed(readErr)
		}
	}
}

func checkRedirect(req *http.Request, via []*http.Request) error {
	switch {
	case len(via) >= maxRedirects:
		return errors.New("too many redirects")
	case via[len(via)-1].URL.Scheme == "https" && req.URL.Scheme != "https":
		return errors.New("a redirect from HTTPS to HTTP is not allowed")
	}
	return nil
}
