package backup

import (
	"bytes"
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

const (
	// indexFile lists a VM's backups, because HTTP has no directory listing.
	indexFile = "index.json"
	// latestUploadFile is the manifest of the latest upload, which may be incomplete.
	latestUploadFile = "newest.json"
)

// httpLocation stores backups on an HTTP server that supports PUT and GET, such as WebDAV, nginx or an
// object store behind a proxy. Files are staged in temp.
type httpLocation struct {
	base   *url.URL
	temp   string
	client *http.Client
}

// checkRedirect follows only redirects that preserve the method, 307 and 308. Others would turn a
// PUT into a GET that appears to succeed.
func checkRedirect(next *http.Request, via []*http.Request) error {
	const limit = 10
	if next.Method != via[0].Method || len(via) >= limit {
		return http.ErrUseLastResponse
	}
	return nil
}

// bodyFunc opens a request body. It is called again after a redirect.
type bodyFunc func() (io.ReadCloser, error)

// do sends a request, and returns NotFound for a missing file. The caller closes the body.
func (w *httpLocation) do(ctx context.Context, method, file string, body bodyFunc, size int64) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, w.base.JoinPath(file).String(), nil)
	if err != nil {
		return nil, problem.New(problem.Invalid, "place", "%w", err)
	}
	if u := w.base.User; u != nil {
		password, _ := u.Password()
		req.SetBasicAuth(u.Username(), password) // kept on redirects to the same host
	}
	if body != nil {
		if req.Body, err = body(); err != nil {
			return nil, err
		}
		req.GetBody, req.ContentLength = body, size
		req.Header.Set("Expect", "100-continue") // lets the server reject the upload before it is sent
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
	case http.StatusInsufficientStorage, http.StatusRequestEntityTooLarge:
		p.Kind = problem.Exhausted
		return p.WithRemedy("free space on the server, or raise its limit on the file size")
	case http.StatusUnauthorized, http.StatusForbidden:
		return p.WithRemedy("add authorized credentials to the location in the agent's configuration: https://user:password@host/path/")
	case http.StatusMethodNotAllowed, http.StatusNotImplemented:
		return p.WithRemedy("enable PUT on the server, as for WebDAV")
	}
	if to, err := resp.Location(); err == nil {
		return p.WithRemedy("the server redirects to %s: use that URL in the agent's configuration", to.Redacted())
	}
	return p
}

func (w *httpLocation) put(ctx context.Context, file string, body bodyFunc, size int64) error {
	resp, err := w.do(ctx, http.MethodPut, file, body, size)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func (w *httpLocation) putText(ctx context.Context, file string, text []byte) error {
	return w.put(ctx, file, func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(text)), nil }, int64(len(text)))
}

func (w *httpLocation) ids(ctx context.Context) ([]string, error) {
	resp, err := w.do(ctx, http.MethodGet, indexFile, nil, 0)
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

func (w *httpLocation) putIDs(ctx context.Context, ids []string) error {
	text, err := json.Marshal(ids)
	if err != nil {
		return err
	}
	return w.putText(ctx, indexFile, text)
}

func (w *httpLocation) size(ctx context.Context, id, file string) (uint64, error) {
	resp, err := w.do(ctx, http.MethodHead, id+"/"+file, nil, 0)
	if err != nil {
		return 0, err
	}
	_ = resp.Body.Close()
	return uint64(max(resp.ContentLength, 0)), nil
}

func (w *httpLocation) open(ctx context.Context, id, file string) (io.ReadCloser, error) {
	resp, err := w.do(ctx, http.MethodGet, id+"/"+file, nil, 0)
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

// lock is a no-op: only one agent runs a VM, and the driver serializes its copies.
func (w *httpLocation) lock() (func(), error) { return func() {}, nil }

// begin checks that the server accepts uploads before any disk is copied.
func (w *httpLocation) begin(ctx context.Context, _ string) (string, error) {
	ids, err := w.ids(ctx)
	if err != nil {
		return "", err
	}
	w.deletePartial(ctx, ids)
	if err := w.putText(ctx, latestUploadFile, []byte("{}")); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(w.temp, "backup-")
	if err != nil {
		return "", writeError(err)
	}
	return dir, nil
}

func (w *httpLocation) commit(ctx context.Context, b *berthv1.Backup, dir string, progress Tell) error {
	ids, err := w.ids(ctx)
	if err != nil {
		return err
	}
	text, err := encodeManifest(b)
	if err != nil {
		return err
	}
	if err := w.sendAll(ctx, b, text, dir, progress); err != nil {
		w.deleteFiles(context.WithoutCancel(ctx), b)
		return err
	}
	return w.putIDs(ctx, append(ids, b.GetId()))
}

// deletePartial deletes an incomplete upload that a crashed agent left behind.
func (w *httpLocation) deletePartial(ctx context.Context, complete []string) {
	resp, err := w.do(ctx, http.MethodGet, latestUploadFile, nil, 0)
	if err != nil {
		return // no earlier upload, or an error that the next request reports
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxManifest))
	if b, decodeErr := decodeManifest(text); err == nil && decodeErr == nil && isPathElement(b.GetId()) && !slices.Contains(complete, b.GetId()) {
		w.deleteFiles(ctx, b)
	}
}

// sendAll uploads a backup. It first writes latestUploadFile, which lists the files to delete
// after a crash, then the disks, and finally the manifest.
func (w *httpLocation) sendAll(ctx context.Context, b *berthv1.Backup, text []byte, dir string, progress Tell) error {
	if err := w.putText(ctx, latestUploadFile, text); err != nil {
		return err
	}
	for _, d := range b.Files() {
		path, size := filepath.Join(dir, d.GetFile()), d.GetSize()
		err := w.put(ctx, b.GetId()+"/"+d.GetFile(), func() (io.ReadCloser, error) {
			f, err := os.Open(path)
			if err != nil {
				return nil, writeError(err)
			}
			return &progressReader{File: f, progress: func(done uint64) { progress("sending "+d.GetFile(), done, size) }}, nil
		}, int64(size))
		if err != nil {
			return err
		}
	}
	return w.putText(ctx, b.GetId()+"/"+manifestFile, text)
}

// progressReader reports the progress of a reader.
type progressReader struct {
	*os.File
	done     uint64
	progress func(done uint64)
}

func (t *progressReader) Read(p []byte) (int, error) {
	n, err := t.File.Read(p)
	t.done += uint64(n)
	t.progress(t.done)
	return n, err
}

func (w *httpLocation) amend(ctx context.Context, b *berthv1.Backup) error {
	text, err := encodeManifest(b)
	if err != nil {
		return err
	}
	return w.putText(ctx, b.GetId()+"/"+manifestFile, text)
}

func (w *httpLocation) expire(ctx context.Context, all []*berthv1.Backup, mayExpire func(*berthv1.Backup) bool, policy *berthv1.BackupPolicy) ([]string, error) {
	return prune(ctx, w.remove, all, mayExpire, policy)
}

func (w *httpLocation) remove(ctx context.Context, b *berthv1.Backup) error {
	ids, err := w.ids(ctx)
	if err != nil {
		return err
	}
	if err := w.putIDs(ctx, slices.DeleteFunc(ids, func(id string) bool { return id == b.GetId() })); err != nil {
		return err
	}
	w.deleteFiles(ctx, b)
	return nil
}

// deleteFiles deletes the files of a removed backup, if the server supports DELETE.
func (w *httpLocation) deleteFiles(ctx context.Context, b *berthv1.Backup) {
	names := []string{manifestFile}
	for _, d := range b.Files() {
		names = append(names, d.GetFile())
	}
	for _, name := range names {
		if resp, err := w.do(ctx, http.MethodDelete, b.GetId()+"/"+name, nil, 0); err == nil {
			_ = resp.Body.Close()
		}
	}
}
