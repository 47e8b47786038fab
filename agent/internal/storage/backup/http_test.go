package backup

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// webdav keeps files in memory.
type webdav struct {
	files map[string][]byte
	// first, if set, intercepts each request and reports whether it has responded.
	first func(http.ResponseWriter, *http.Request) bool
}

func (s *webdav) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if s.first != nil && s.first(w, r) {
		return
	}
	switch content, ok := s.files[r.URL.Path]; {
	case r.Method == http.MethodPut:
		b, err := io.ReadAll(r.Body)
		if err != nil || int64(len(b)) != r.ContentLength {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		s.files[r.URL.Path] = b
		w.WriteHeader(http.StatusCreated)
	case !ok:
		w.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodDelete:
		delete(s.files, r.URL.Path)
	default:
		_, _ = w.Write(content)
	}
}

// serve starts the web server and returns the backup URL.
func serve(t *testing.T, s *webdav) string {
	s.files = map[string][]byte{}
	web := httptest.NewServer(s)
	t.Cleanup(web.Close)
	return strings.Replace(web.URL, "://", "://me:secret@", 1) + "/backups/"
}

func isDisk(r *http.Request) bool {
	return r.Method == http.MethodPut && path.Ext(r.URL.Path) != ".json"
}

// However the server fails, a backup is either complete or absent, and the next one succeeds.
func TestWebServerFails(t *testing.T) {
	status := func(code int, which func(*http.Request) bool) func(http.ResponseWriter, *http.Request) bool {
		return func(w http.ResponseWriter, r *http.Request) bool {
			if which(r) {
				w.Header().Set("Location", "/elsewhere")
				w.WriteHeader(code)
			}
			return which(r)
		}
	}
	isPut := func(r *http.Request) bool { return r.Method == http.MethodPut }
	for name, c := range map[string]struct {
		first   func(http.ResponseWriter, *http.Request) bool
		kind    problem.Kind
		wantErr string
	}{
		"full":         {status(http.StatusInsufficientStorage, isDisk), problem.Exhausted, "507"},
		"moved":        {status(http.StatusMovedPermanently, isPut), problem.Unavailable, "/elsewhere"},
		"no password":  {status(http.StatusUnauthorized, isPut), problem.Unavailable, "user:password@"},
		"takes none":   {status(http.StatusMethodNotAllowed, isPut), problem.Unavailable, "enable PUT"},
		"no manifests": {status(http.StatusBadGateway, func(r *http.Request) bool { return isPut(r) && path.Base(r.URL.Path) == manifestFile }), problem.Unavailable, "502"},
		"dies": {func(_ http.ResponseWriter, r *http.Request) bool {
			if isDisk(r) {
				_, _ = r.Body.Read(make([]byte, 3))
				panic(http.ErrAbortHandler) // closes the connection
			}
			return false
		}, problem.Unavailable, "backup server"},
	} {
		t.Run(name, func(t *testing.T) {
			s := &webdav{}
			f := setUp(t, serve(t, s))
			f.write()
			before := f.make(&berthv1.BackupAllocRequest{})
			files := slices.Sorted(maps.Keys(s.files))
			s.first = c.first
			f.write()
			order := &berthv1.BackupOrder{Request: &berthv1.BackupAllocRequest{}, Machine: testVM}
			_, err := f.k.Make(t.Context(), order, f.d, f.task, quiet)
			if !problem.Is(err, c.kind) || !strings.Contains(err.Error()+problem.From(err).Remedy, c.wantErr) || strings.Contains(err.Error(), "secret") {
				t.Errorf("Make: %v", err)
			}
			s.first = nil
			if left := slices.Sorted(maps.Keys(s.files)); !slices.Equal(left, files) {
				t.Errorf("backups = %q, want %q", left, files)
			}
			if next := f.make(&berthv1.BackupAllocRequest{}); next.GetParent() != before.GetId() {
				t.Errorf("the next backup has parent %q: %s", next.GetParent(), next.GetReason())
			}
		})
	}
}

// A server may redirect requests, and require the password at the new location too.
func TestWebServerRedirects(t *testing.T) {
	s := &webdav{}
	f := setUp(t, serve(t, s))
	s.first = func(w http.ResponseWriter, r *http.Request) bool {
		if _, password, _ := r.BasicAuth(); password != "secret" {
			w.WriteHeader(http.StatusUnauthorized)
			return true
		}
		if strings.HasPrefix(r.URL.Path, "/backups/") {
			http.Redirect(w, r, "http://"+r.Host+"/store"+r.URL.EscapedPath(), http.StatusTemporaryRedirect)
			return true
		}
		return false
	}
	f.write()
	if got := f.content(f.make(&berthv1.BackupAllocRequest{}).GetId()); got != "reset\n" {
		t.Errorf("the backup has %q", got)
	}
}

// The next backup deletes the partial upload of an agent that crashed.
func TestWebServerAfterAgentCrash(t *testing.T) {
	s := &webdav{}
	f := setUp(t, serve(t, s))
	var begunAnew atomic.Bool
	s.first = func(_ http.ResponseWriter, r *http.Request) bool {
		if begunAnew.Load() {
			return false
		}
		if r.Method == http.MethodDelete || r.Method == http.MethodPut && path.Base(r.URL.Path) == manifestFile {
			panic(http.ErrAbortHandler) // a crashed agent cannot clean up
		}
		return false
	}
	f.write()
	order := &berthv1.BackupOrder{Request: &berthv1.BackupAllocRequest{}, Machine: testVM}
	if _, err := f.k.Make(t.Context(), order, f.d, f.task, quiet); err == nil {
		t.Fatal("got no error")
	}
	begunAnew.Store(true)
	if len(s.files) != 2 {
		t.Fatalf("files = %q, want a disk and its manifest", slices.Sorted(maps.Keys(s.files)))
	}
	f.make(&berthv1.BackupAllocRequest{})
	if len(s.files) != 4 { // disk, manifest, index, newest
		t.Errorf("files = %q", slices.Sorted(maps.Keys(s.files)))
	}
}
