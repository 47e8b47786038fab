package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	getter "github.com/hashicorp/go-getter/v2"

	"github.com/berthd/berth/problem"
)

const (
	// sizeCheckInterval is how often the size of a download is checked.
	sizeCheckInterval = 500 * time.Millisecond
	// progressInterval is how often progress is reported.
	progressInterval = 15 * time.Second
)

// get downloads and unpacks into the staging directory. It returns the directory whose content
// belongs at the destination.
func (j *download) get(ctx context.Context) (string, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var watch sync.WaitGroup
	watch.Go(func() { j.watch(ctx, cancel) })
	tree, err := j.fetch(ctx)
	cause := context.Cause(ctx)
	cancel(nil)
	watch.Wait()
	if err != nil {
		if cause != nil && errors.Is(cause, errTooLarge(j.maxBytes)) {
			err = cause
		}
		return "", markPermanent(err, j.maxBytes)
	}
	if j.from.sub != "" {
		if tree, err = subdirectory(tree, j.from.sub); err != nil {
			return "", err
		}
	}
	return tree, inspect(tree, j.maxBytes, j.User)
}

// fetch downloads the source with go-getter.
func (j *download) fetch(ctx context.Context) (string, error) {
	if j.from.url.Scheme == "file" {
		real, err := j.Egress.ResolveFile(j.from.url.Path)
		if err == nil {
			err = checkWorldReadable(real)
		}
		if err != nil {
			return "", err
		}
		j.from.url.Path, j.from.url.RawPath = real, ""
	}
	tree := filepath.Join(j.temp, "tree")
	if j.from.git {
		return tree, j.clone(ctx, tree)
	}
	if err := os.Mkdir(tree, 0o755); err != nil {
		return "", err
	}
	download := filepath.Join(j.temp, "download")
	name := j.from.name
	if j.Artifact.GetMode() == "file" {
		name = filepath.Base(j.destination)
	}
	if j.from.archive == "" {
		download = filepath.Join(tree, name)
	}
	u := *j.from.url
	if sum := j.Artifact.GetChecksum(); sum != "" {
		if list, ok := strings.CutPrefix(sum, "file:"); ok && !strings.HasPrefix(list, "http://") && !strings.HasPrefix(list, "https://") {
			return "", problem.New(problem.Invalid, "checksum", "a checksum file must be an http or https URL")
		}
		q := u.Query()
		q.Set("checksum", sum)
		u.RawQuery = q.Encode()
	}
	if err := j.request(ctx, u.String(), download); err != nil {
		return "", oneLineError(err)
	}
	if j.from.archive == "" {
		return tree, nil
	}
	unpack := getter.LimitedDecompressors(maxFiles, j.maxBytes)[j.from.archive]
	target, isDir := tree, !j.from.singleFile
	if !isDir {
		target = filepath.Join(tree, strings.TrimSuffix(name, "."+j.from.archive))
	}
	if err := unpack.Decompress(target, download, isDir, 0); err != nil {
		return "", fmt.Errorf("unpacking: %w", err)
	}
	if isDir {
		if err := relink(ctx, tree, download, j.from.archive); err != nil {
			return "", fmt.Errorf("unpacking: %w", err)
		}
	}
	return tree, ctx.Err()
}

// sourceFile is a file getter that reads only the artifact's validated source path. The default
// getter would also read a host path named in the query of a checksum URL.
type sourceFile struct {
	getter.FileGetter
	source *url.URL
}

func (g *sourceFile) GetFile(ctx context.Context, r *getter.Request) error {
	if g.source.Scheme != "file" || r.URL().Path != g.source.Path {
		return errors.New("a checksum URL cannot refer to a host file")
	}
	return g.FileGetter.GetFile(ctx, r)
}

// request runs go-getter with only the required features enabled.
func (j *download) request(ctx context.Context, from, to string) error {
	header := http.Header{}
	for k, v := range j.Artifact.GetHeaders() {
		header.Set(k, v)
	}
	transport := &limitedTransport{RoundTripper: j.transport(), maxBytes: j.maxBytes}
	web := &getter.HttpGetter{
		Client: webClient(transport, j.Artifact.GetHeaders()), Header: header,
		DoNotCheckHeadFirst: true, XTerraformGetDisabled: true,
	}
	client := &getter.Client{
		DisableSymlinks: true,
		Getters:         []getter.Getter{web, &sourceFile{source: j.from.url}},
		Decompressors:   map[string]getter.Decompressor{},
	}
	_, err := client.Get(ctx, &getter.Request{Src: from, Dst: to, GetMode: getter.ModeFile, Copy: true, DisableSymlinks: true})
	if transport.blocked != nil {
		return transport.blocked
	}
	return err
}

func (j *download) transport() *http.Transport {
	t := j.Egress.Transport()
	t.DisableKeepAlives = true
	return t
}

// webClient returns a client that drops the headers on a redirect to another host, and refuses a
// redirect from https to http.
func webClient(transport http.RoundTripper, headers map[string]string) *http.Client {
	return &http.Client{
		Transport: transport,
		CheckRedirect: func(req *http.Request, via []*http.Request) error {
			first := via[0].URL
			switch {
			case len(via) > 10:
				return errors.New("more than 10 redirects")
			case first.Scheme == "https" && req.URL.Scheme != "https":
				return errors.New("refusing a redirect from https to " + req.URL.Scheme)
			case req.URL.Host != first.Host:
				for k := range headers {
					req.Header.Del(k)
				}
			}
			return nil
		},
	}
}

// limitedTransport limits the size of response bodies.
type limitedTransport struct {
	http.RoundTripper
	maxBytes int64
	// blocked is the error of the egress policy, which go-getter flattens to text.
	blocked *problem.Error
}

func (l *limitedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(req)
	if err != nil {
		l.blocked, _ = errors.AsType[*problem.Error](err)
		return nil, err
	}
	if resp.ContentLength > l.maxBytes {
		return nil, errors.Join(errTooLarge(l.maxBytes), resp.Body.Close())
	}
	resp.Body = &limitedBody{resp.Body, l.maxBytes, l.maxBytes}
	return resp, nil
}

type limitedBody struct {
	io.ReadCloser
	remaining, maxBytes int64
}

func (b *limitedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.remaining -= int64(n); b.remaining < 0 {
		return 0, errTooLarge(b.maxBytes)
	}
	return n, err
}

// tooLargeError reports that an artifact exceeds its size limit. The value is the limit in bytes.
type tooLargeError int64

func errTooLarge(maxBytes int64) error { return tooLargeError(maxBytes) }

func (t tooLargeError) Error() string {
	return fmt.Sprintf("the artifact exceeds its max_size of %d MiB", int64(t)>>20)
}

// markPermanent marks errors that are not retryable. go-getter has no typed errors for rejected archives,
// so their messages are matched.
func markPermanent(err error, maxBytes int64) error {
	large, text := tooLargeError(0), err.Error()
	switch {
	case errors.As(err, &large), strings.Contains(text, "larger than limit"):
		return problem.New(problem.Invalid, "max_size", "%s", errTooLarge(maxBytes))
	case strings.Contains(text, "entry contains '..'"), strings.Contains(text, "too many files"):
		return problem.New(problem.Invalid, "source", "%w", err)
	}
	return err
}

// oneLineError reduces an error to one line, because go-getter includes git's multi-line output.
func oneLineError(err error) error {
	if large := tooLargeError(0); errors.As(err, &large) {
		return large
	}
	if sum := (*getter.ChecksumError)(nil); errors.As(err, &sum) {
		return fmt.Errorf("checksum mismatch: got %x, want %x", sum.Actual, sum.Expected)
	}
	text := strings.Join(strings.Fields(err.Error()), " ")
	if text == err.Error() && len(text) < 500 {
		return err
	}
	return errors.New(text[:min(len(text), 500)])
}

// watch reports progress, and cancels a download that exceeds its size limit. This is the only
// limit on a running clone, because git cannot enforce one.
func (j *download) watch(ctx context.Context, cancel context.CancelCauseFunc) {
	ticker := time.NewTicker(sizeCheckInterval)
	defer ticker.Stop()
	last, reported := time.Now(), int64(0)
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		size := sizeOf(j.temp)
		// The archive and its unpacked content may exist at the same time.
		if size > 2*j.maxBytes || j.from.git && size > j.maxBytes {
			cancel(errTooLarge(j.maxBytes))
			return
		}
		if time.Since(last) >= progressInterval && j.Progress != nil && reported != size {
			last, reported = time.Now(), size
			j.Progress(fmt.Sprintf("%s: %d MiB", j.from, size>>20))
		}
	}
}

func sizeOf(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil // the file may have been deleted
		}
		if info, err := d.Info(); err == nil {
			size += info.Size()
		}
		return nil
	})
	return size
}
