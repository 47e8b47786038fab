package api

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"path"
	"runtime/debug"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/console"
)

// Timeouts of the HTTP port: for request headers, for a JSON body or the next bytes of an upload,
// and for idle connections. Responses have none, because some are streams.
const (
	headerTimeout = 10 * time.Second
	bodyTimeout   = 30 * time.Second
	idleTimeout   = 2 * time.Minute
	maxHeader     = 64 << 10
)

// HTTPServer returns a server for Handler with these limits. The caller starts and stops it.
func (a *API) HTTPServer() *http.Server {
	return &http.Server{
		Handler:           a.Handler(),
		TLSConfig:         a.serverTLS.Clone(), // net/http modifies it
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(a.logger.Handler(), slog.LevelDebug),
	}
}

// Handler serves the REST routes, the hand-written routes and the console. It works while Run is
// running.
func (a *API) Handler() http.Handler {
	routes := http.NewServeMux()
	for _, h := range a.gateway.byHand {
		route := h.verb + " " + h.path
		routes.Handle(route, a.guardRoute(route, h.handler))
	}
	routes.Handle("GET "+console.Prefix, console.Handler())
	routes.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Accept"), "text/html") {
			http.Redirect(w, r, console.Prefix, http.StatusFound)
			return
		}
		a.gateway.ServeHTTP(w, r)
	})
	routes.Handle("/", a.gateway)
	guard := http.NewCrossOriginProtection() // prevents cross-site request forgery
	guard.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		writeProblem(w, problem.New(problem.Denied, "Origin", "cross-origin browser requests are not allowed"))
	}))
	return a.recovered(guard.Handler(cleanPaths(printableTokens(routes))))
}

// cleanPaths refuses paths that http.ServeMux would answer with a redirect.
func cleanPaths(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if clean := path.Clean("/" + r.URL.Path); clean != r.URL.Path && r.URL.Path != console.Prefix {
			writeProblem(w, problem.New(problem.NotFound, "path", "no route for %s", r.URL.Path).
				WithRemedy("did you mean %s?", clean))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// handmade is a hand-written route, which the schema cannot describe.
type handmade struct {
	verb    string
	path    string
	handler http.HandlerFunc
}

func (g *gateway) madeByHand() []handmade {
	registry := g.a.registry
	metrics := promhttp.InstrumentMetricHandler(registry, promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	return []handmade{
		{http.MethodGet, "/v1/allocs/{alloc_id}/exec", g.exec},
		{http.MethodGet, "/v1/allocs/{alloc_id}/attach", g.attach},
		{http.MethodGet, "/v1/machines/{machine}/console", g.machineConsole},
		{http.MethodGet, "/v1/allocs/{alloc_id}/logs", g.logs},
		{http.MethodGet, "/v1/allocs/{alloc_id}/read", g.readFile},
		{http.MethodGet, "/v1/allocs/{alloc_id}/export", g.export},
		{http.MethodGet, "/v1/operator/snapshot", g.saveSnapshot},
		{http.MethodPut, "/v1/operator/snapshot", g.restoreSnapshot},
		{http.MethodGet, "/v1/metrics", metrics.ServeHTTP},
		{http.MethodGet, "/v1/openapi.json", serveOpenAPI},
		{http.MethodGet, jwksPath, g.serveJWKS},
		{http.MethodGet, discoveryPath, g.serveDiscovery},
	}
}

// recovered converts a handler's panic to a problem.
func (a *API) recovered(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			p := recover()
			if p == nil {
				return
			}
			if err, ok := p.(error); ok && errors.Is(err, http.ErrAbortHandler) {
				panic(p) // deliberately aborts the connection
			}
			a.logger.Error("a request panicked", "method", r.Method, "path", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
			writeProblem(w, problem.New(problem.Internal, "", "the server failed while handling the request").
				WithRemedy("this is a bug in Berth; see the server's log"))
		}()
		next.ServeHTTP(w, r)
	})
}

// body is a fully read JSON request body. It records its decoding error, because the generated
// code keeps only the message.
type body struct {
	*bytes.Reader
	problem error
}

func (b *body) Close() error { return nil }

// readBody reads a request body within the size and time limits.
func readBody(w http.ResponseWriter, r *http.Request) (*body, error) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(bodyTimeout)) // unsupported by some writers, as in tests
	limit := int64(maxBody)
	if strings.HasPrefix(r.URL.Path, "/v1/jobs") {
		limit = maxMessage // a job is larger as JSON, and may come with its source
	}
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	_ = control.SetReadDeadline(time.Time{})
	var tooLong *http.MaxBytesError
	switch {
	case errors.As(err, &tooLong):
		return nil, problem.New(problem.Invalid, "body", "the body is longer than %d KiB", limit>>10)
	case err != nil:
		return nil, problem.New(problem.Invalid, "body", "reading the body: %w", err)
	}
	return &body{Reader: bytes.NewReader(data)}, nil
}

// writeProblem writes an error response.
func writeProblem(w http.ResponseWriter, err error) {
	p := problem.From(err)
	writeProblemAs(w, p.Kind.HTTP(), p)
}

func writeProblemAs(w http.ResponseWriter, status int, p *problem.Error) {
	h := w.Header()
	h.Del("Content-Length")
	h.Set("Content-Type", "application/json")
	h.Set("X-Content-Type-Options", "nosniff")
	if p.Kind == problem.Unauthenticated {
		h.Set("WWW-Authenticate", "Bearer")
	}
	if isRateLimited(p) {
		h.Set("Retry-After", "1")
	}
	w.WriteHeader(status)
	_, _ = w.Write(problemJSON(p.Proto())) // fails only if the client disconnected
}

// problemJSON is {"error": {...}}.
func problemJSON(p *berthv1.Problem) []byte {
	data, err := toJSON(valid(p))
	if err != nil {
		data = []byte(`{"kind":"internal","reason":"the problem cannot be written as JSON"}`)
	}
	return append(append([]byte(`{"error":`), data...), '}')
}

// valid makes a problem valid UTF-8, because it may quote client input.
func valid(p *berthv1.Problem) *berthv1.Problem {
	v := &berthv1.Problem{
		Kind: text(p.GetKind()), Field: text(p.GetField()), Reason: text(p.GetReason()), Remedy: text(p.GetRemedy()),
	}
	for _, c := range p.GetCauses() {
		v.Causes = append(v.Causes, valid(c))
	}
	return v
}

func text(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
