package backup

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// indexFile lists a VM's backups, because HTTP has no directory listing.
const indexFile = "index.json"

// httpLocation reads backups from an HTTP server.
type httpLocation struct {
	base   *url.URL
	client *http.Client
}

// do sends a request, and returns NotFound for a missing file. The caller closes the body.
func (w *httpLocation) do(ctx context.Context, method, file string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, w.base.JoinPath(file).String(), nil)
	if err != nil {
		return nil, problem.New(problem.Invalid, "place", "%w", err)
	}
	if u := w.base.User; u != nil {
		password, _ := u.Password()
		req.SetBasicAuth(u.Username(), password) // kept on redirects to the same host
	}
	resp, err := w.client.Do(req)
	if blocked, ok := errors.AsType[*problem.Error](err); ok {
		return nil, blocked
	}
	if err != nil {
		return nil, problem.New(problem.Unavailable, "place", "contacting the backup server: %w", err) // err omits the password
	}
	if resp.StatusCode < 300 {
		return resp, nil
	}
	_ = resp.Body.Close()
	return nil, responseError(method, file, resp)
}

// responseError converts an error response to a problem.
func responseError(method, file string, resp *http.Response) error {
	p := problem.New(problem.Unavailable, "place", "the backup server responded to %s %s with %s", method, file, resp.Status)
	switch resp.StatusCode {
	case http.StatusNotFound, http.StatusGone:
		p.Kind = problem.NotFound
	case http.StatusUnauthorized, http.StatusForbidden:
		return p.WithRemedy("add authorized credentials to the location in the agent's configuration: https://user:password@host/path/")
	}
	return p
}

func (w *httpLocation) ids(ctx context.Context) ([]string, error) {
	resp, err := w.do(ctx, http.MethodGet, indexFile)
	if problem.Is(err, problem.NotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var ids []string
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxManifest)).Decode(&ids); err != nil {
		return nil, problem.New(problem.Invalid, "place", "cannot read the VM's backup index: %w", err)
	}
	return slices.DeleteFunc(ids, func(id string) bool { return !isPathElement(id) }), nil
}

func (w *httpLocation) size(ctx context.Context, id, file string) (uint64, error) {
	resp, err := w.do(ctx, http.MethodHead, id+"/"+file)
	if err != nil {
		return 0, err
	}
	_ = resp.Body.Close()
	return uint64(max(resp.ContentLength, 0)), nil
}

func (w *httpLocation) open(ctx context.Context, id, file string) (io.ReadCloser, error) {
	resp, err := w.do(ctx, http.MethodGet, id+"/"+file)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

func (w *httpLocation) local(ctx context.Context, b *berthv1.Backup, file, temp string, progress Tell) (string, error) {
	from, err := w.open(ctx, b.GetId(), file)
	if err != nil {
		return "", err
	}
	defer from.Close()
	path := filepath.Join(temp, b.GetId()+"-"+file)
	to, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", writeError(err)
	}
	defer to.Close()
	return path, checkFile(b, file, func(size uint64) (uint64, string, error) {
		return checksumReader(ctx, io.TeeReader(from, to), size, func(done, total uint64) { progress("fetching "+file, done, total) })
	})
}
