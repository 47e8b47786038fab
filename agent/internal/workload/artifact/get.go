package artifact

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/streamio"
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
	tree := filepath.Join(j.temp, "tree")
	err := j.fetch(ctx, tree)
	cause := context.Cause(ctx)
	cancel(nil)
	watch.Wait()
	if err != nil {
		return "", cmp.Or(cause, err)
	}
	if j.from.sub != "" {
		if tree, err = subdirectory(tree, j.from.sub); err != nil {
			return "", err
		}
	}
	return tree, inspect(tree, j.maxBytes, j.User)
}

// fetch creates the directory tree with the source's content.
func (j *download) fetch(ctx context.Context, tree string) error {
	if j.from.url.Scheme == "file" {
		real, err := j.Egress.ResolveFile(j.from.url.Path)
		if err == nil {
			err = checkWorldReadable(real)
		}
		if err != nil {
			return err
		}
		j.from.url.Path, j.from.url.RawPath = real, ""
	}
	if j.from.git {
		return j.clone(ctx, tree)
	}
	saved := filepath.Join(j.temp, "download")
	if err := j.save(ctx, saved); err != nil {
		return err
	}
	if err := os.Mkdir(tree, 0o755); err != nil {
		return err
	}
	switch {
	case j.Artifact.GetMode() == "file":
		return os.Rename(saved, filepath.Join(tree, filepath.Base(j.destination)))
	case j.from.archive == "":
		return os.Rename(saved, filepath.Join(tree, j.from.name))
	}
	if err := j.unpack(ctx, saved, tree); err != nil {
		return fmt.Errorf("unpacking: %w", err)
	}
	return nil
}

// save copies the source to a file, and verifies its checksum.
func (j *download) save(ctx context.Context, path string) error {
	sum, err := j.expectedChecksum(ctx)
	if err != nil {
		return err
	}
	body, err := j.open(ctx, j.from.url)
	if err != nil {
		return err
	}
	defer body.Close()
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	var to io.Writer = f
	if sum != nil {
		to = io.MultiWriter(f, sum.hash)
	}
	n, err := io.Copy(to, io.LimitReader(streamio.WithContext(ctx, body), j.maxBytes+1))
	switch err = errors.Join(err, f.Close()); {
	case err != nil:
		return err
	case n > j.maxBytes:
		return errTooLarge(j.maxBytes)
	case sum != nil:
		return sum.verify()
	}
	return nil
}

// open returns the content of an http or https URL, or of a file URL that the policy has allowed.
func (j *download) open(ctx context.Context, u *url.URL) (io.ReadCloser, error) {
	if u.Scheme == "file" {
		if info, err := os.Stat(u.Path); err == nil && !info.Mode().IsRegular() { // opening a FIFO would block
			return nil, problem.New(problem.Invalid, "source", "the source is not a regular file")
		}
		return os.Open(u.Path)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	for k, v := range j.Artifact.GetHeaders() {
		req.Header.Set(k, v)
	}
	transport := j.Egress.Transport()
	transport.DisableKeepAlives = true
	resp, err := webClient(transport, j.Artifact.GetHeaders()).Do(req)
	switch {
	case err != nil:
		return nil, cmp.Or(errors.Unwrap(err), err) // a url.Error quotes the query, which may hold a secret
	case resp.StatusCode != http.StatusOK:
		err = fmt.Errorf("the server answered %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	case resp.ContentLength > j.maxBytes:
		err = errTooLarge(j.maxBytes)
	default:
		return resp.Body, nil
	}
	_ = resp.Body.Close()
	return nil, err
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

func errTooLarge(maxBytes int64) error {
	return problem.New(problem.Invalid, "max_size", "the artifact exceeds its max_size of %d MiB", maxBytes>>20)
}

// watch reports progress, and cancels a clone that exceeds the size limit, which git cannot enforce.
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
		if j.from.git && size > j.maxBytes {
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
