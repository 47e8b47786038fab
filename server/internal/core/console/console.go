// Package console serves the web console, a single-page application that is built from ui/ and
// embedded in the binary. The files hold no cluster data: the console calls the public API with the
// user's token.
package console

import (
	"embed"
	"io/fs"
	"net/http"
	"strings"

	"github.com/klauspost/compress/gzhttp"
)

// Prefix is the path under which the console is served.
const Prefix = "/ui/"

// policy allows scripts and requests only from the server itself. xterm.js and CodeMirror create
// style elements, so inline styles are allowed; they cannot load anything from another origin.
const policy = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data: blob:; " +
	"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// static holds missing.html and, after `make console`, the application in app/.
//
//go:embed static
var static embed.FS

// Handler serves GET requests under Prefix.
func Handler() http.Handler { return handler(static) }

func handler(files fs.FS) http.Handler {
	return gzhttp.GzipHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		if name := strings.TrimPrefix(r.URL.Path, Prefix); strings.HasPrefix(name, "assets/") {
			if info, err := fs.Stat(files, "static/app/"+name); err != nil || info.IsDir() {
				http.NotFound(w, r)
				return
			}
			h.Set("Cache-Control", "public, max-age=31536000, immutable") // the name contains a content hash
			http.ServeFileFS(w, r, files, "static/app/"+name)
			return
		}
		// Every other path is a view of the application.
		h.Set("Cache-Control", "no-cache")
		h.Set("Content-Type", "text/html; charset=utf-8")
		page, err := fs.ReadFile(files, "static/app/index.html")
		if err != nil {
			page, _ = fs.ReadFile(files, "static/missing.html")
			w.WriteHeader(http.StatusNotImplemented)
		}
		_, _ = w.Write(page)
	}))
}
