package console

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/fstest"
)

func TestHandler(t *testing.T) {
	missing, err := static.ReadFile("static/missing.html")
	if err != nil {
		t.Fatal(err)
	}
	without := fstest.MapFS{"static/missing.html": {Data: missing}}
	with := fstest.MapFS{
		"static/app/index.html":      {Data: []byte("application")},
		"static/app/assets/app-1.js": {Data: []byte("script")},
	}
	for _, c := range []struct {
		files             fstest.MapFS
		path, body, cache string
		status            int
	}{
		{with, "/ui/", "application", "no-cache", http.StatusOK},
		{with, "/ui/jobs/default/web.v2", "application", "no-cache", http.StatusOK},
		{with, "/ui/assets/app-1.js", "script", "immutable", http.StatusOK},
		{with, "/ui/assets/app-0.js", "not found", "", http.StatusNotFound},
		{with, "/ui/assets/", "not found", "", http.StatusNotFound},
		{with, "/ui/assets/../index.html", "not found", "", http.StatusNotFound},
		{without, "/ui/nodes", "make build", "no-cache", http.StatusNotImplemented},
	} {
		w := httptest.NewRecorder()
		handler(c.files).ServeHTTP(w, httptest.NewRequest(http.MethodGet, c.path, nil))
		cache := w.Header().Get("Cache-Control")
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.body) || !strings.HasSuffix(cache, c.cache) || (cache == "") != (c.cache == "") {
			t.Errorf("GET %s = %d %q with Cache-Control %q, want %d %q with %q", c.path, w.Code, w.Body, cache, c.status, c.body, c.cache)
		}
		if csp := w.Header().Get("Content-Security-Policy"); !strings.Contains(csp, "script-src 'self';") {
			t.Errorf("GET %s: Content-Security-Policy is %q", c.path, csp)
		}
	}
}
