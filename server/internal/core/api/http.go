package api

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc/metadata"

	"github.com/berthd/berth/server/internal/core/api/internal/distribution"
	"github.com/berthd/berth/server/internal/core/api/internal/gateway"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// Limits of the HTTP port. Responses have no timeout, because some are streams.
const (
	headerTimeout = 10 * time.Second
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
func (a *API) Handler() http.Handler { return a.gateway.Handler() }

func (a *API) newGateway() (*gateway.Gateway, error) {
	metrics := promhttp.InstrumentMetricHandler(a.registry, http.HandlerFunc(a.serveMetrics))
	return gateway.New(gateway.Config{
		Conn:    a.gatewayConn,
		Logger:  a.logger,
		Start:   a.start,
		Guard:   a.guardRoute,
		OCI:     distribution.Handler(a.gatewayConn),
		Headers: []string{HeaderIndex, HeaderKnownLeader, HeaderLastContact, HeaderWarning},
		Routes: []gateway.Handwritten{
			{Verb: http.MethodGet, Path: "/v1/metrics", Handler: metrics.ServeHTTP},
			{Verb: http.MethodGet, Path: "/v1/prometheus/agents", Handler: a.serveTargets(agentTargets)},
			{Verb: http.MethodGet, Path: "/v1/prometheus/services", Handler: a.serveTargets(serviceTargets, "namespace", "service", "tag")},
			{Verb: http.MethodGet, Path: "/v1/openapi.json", Handler: serveOpenAPI},
			{Verb: http.MethodGet, Path: jwksPath, Handler: a.serveJWKS},
			{Verb: http.MethodGet, Path: discoveryPath, Handler: a.serveDiscovery},
		},
	})
}

// guardRoute applies the rule of a hand-written route.
func (a *API) guardRoute(route string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, c, err := a.admitCall(metadata.NewIncomingContext(r.Context(), gateway.CallerMetadata(r)), route, nil)
		if err != nil {
			gateway.WriteProblem(w, err)
			return
		}
		defer c.turn.Done()
		if c.wouldDeny {
			a.auth.log.Sample(c.record("started"))
		}
		next(w, r.WithContext(ctx))
	}
}

// Response headers. They are capitalized over HTTP.
const (
	// HeaderIndex is the result's revision. Pass it as index to wait for the next change.
	HeaderIndex = rpc.HeaderIndex
	// HeaderKnownLeader reports whether the responding server knows a leader.
	HeaderKnownLeader = "berth-known-leader"
	// HeaderLastContact is the time since that server's last leader contact, in milliseconds.
	HeaderLastContact = "berth-last-contact-ms"
	// HeaderWarning is a warning about a call whose response has no field for one.
	HeaderWarning = "berth-warning"
)
