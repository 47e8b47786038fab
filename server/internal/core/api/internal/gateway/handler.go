package gateway

import (
	"errors"
	"net/http"
	"path"
	"runtime/debug"
	"strings"

	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/core/console"
)

// Handwritten is a route that the schema cannot describe.
type Handwritten struct {
	Verb    string
	Path    string
	Handler http.HandlerFunc
}

// streamRoutes returns the routes that carry raw bytes or WebSockets.
func (g *Gateway) streamRoutes() []Handwritten {
	return []Handwritten{
		{http.MethodGet, "/v1/allocs/{alloc_id}/exec", g.exec},
		{http.MethodGet, "/v1/allocs/{alloc_id}/attach", g.attach},
		{http.MethodGet, "/v1/machines/{machine}/console", g.machineConsole},
		{http.MethodGet, "/v1/allocs/{alloc_id}/logs", g.logs},
		{http.MethodGet, "/v1/allocs/{alloc_id}/read", g.readFile},
		{http.MethodGet, "/v1/allocs/{alloc_id}/export", g.export},
		{http.MethodGet, "/v1/operator/snapshot", g.saveSnapshot},
		{http.MethodPut, "/v1/operator/snapshot", g.restoreSnapshot},
		{http.MethodPut, "/v1/images/{name}", g.importImage},
	}
}

// Handler serves the REST routes, the hand-written routes and the console.
func (g *Gateway) Handler() http.Handler {
	routes := http.NewServeMux()
	for _, h := range g.Handwritten {
		route := h.Verb + " " + h.Path
		routes.Handle(route, g.cfg.Guard(route, h.Handler))
	}
	routes.Handle("GET "+console.Prefix, console.Handler())
	routes.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Accept"), "text/html") {
			http.Redirect(w, r, console.Prefix, http.StatusFound)
			return
		}
		g.serveREST(w, r)
	})
	routes.HandleFunc("/", g.serveREST)
	guard := http.NewCrossOriginProtection() // prevents cross-site request forgery
	guard.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		WriteProblem(w, problem.New(problem.Denied, "Origin", "cross-origin browser requests are not allowed"))
	}))
	v1 := requireCleanPath(requirePrintableToken(routes))
	return g.recoverPanics(guard.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v2" || strings.HasPrefix(r.URL.Path, "/v2/") { // some of its paths end with a slash
			g.cfg.OCI.ServeHTTP(w, r)
			return
		}
		v1.ServeHTTP(w, r)
	})))
}

// requireCleanPath refuses paths that http.ServeMux would answer with a redirect.
func requireCleanPath(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if clean := path.Clean("/" + r.URL.Path); clean != r.URL.Path && r.URL.Path != console.Prefix {
			WriteProblem(w, problem.New(problem.NotFound, "path", "no route for %s", r.URL.Path).
				WithRemedy("did you mean %s?", clean))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// recoverPanics converts a handler's panic to a problem.
func (g *Gateway) recoverPanics(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			p := recover()
			if p == nil {
				return
			}
			if err, ok := p.(error); ok && errors.Is(err, http.ErrAbortHandler) {
				panic(p) // deliberately aborts the connection
			}
			panics.Count(panics.API)
			g.cfg.Logger.Error("a request panicked", "method", r.Method, "path", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
			WriteProblem(w, problem.New(problem.Internal, "", "the server failed while handling the request").
				WithRemedy("this is a bug in Berth; see the server's log"))
		}()
		next.ServeHTTP(w, r)
	})
}
