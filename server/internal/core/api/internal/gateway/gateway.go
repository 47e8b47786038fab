// Package gateway serves the API over HTTP. It translates REST requests, raw streams and WebSockets
// into calls of the gRPC services, so that both protocols share authorization and leader forwarding.
package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// Config configures a Gateway.
type Config struct {
	// Conn is the in-process connection to the gRPC services, which authorize every call.
	Conn   *grpc.ClientConn
	Logger *slog.Logger
	// Start runs a function in a goroutine that the server waits for. It returns false during shutdown.
	Start func(func()) bool
	// Guard authorizes a hand-written route, such as "GET /v1/metrics".
	Guard func(route string, next http.HandlerFunc) http.HandlerFunc
	// Headers lists the gRPC response headers to expose.
	Headers []string
	// Routes are additional hand-written routes.
	Routes []Handwritten
	// OCI serves the OCI distribution API at /v2/.
	OCI http.Handler
}

// Gateway translates HTTP requests into gRPC calls.
type Gateway struct {
	// Handwritten lists all hand-written routes.
	Handwritten []Handwritten

	cfg     Config
	mux     *runtime.ServeMux
	routes  map[string]Route // by pattern
	allocs  berthv1.AllocServiceClient
	backups berthv1.BackupServiceClient
	admin   berthv1.OperatorServiceClient
}

// New returns a gateway to the services on c.Conn.
func New(c Config) (*Gateway, error) {
	g := &Gateway{
		cfg: c, routes: map[string]Route{},
		allocs:  berthv1.NewAllocServiceClient(c.Conn),
		backups: berthv1.NewBackupServiceClient(c.Conn),
		admin:   berthv1.NewOperatorServiceClient(c.Conn),
	}
	g.Handwritten = append(g.streamRoutes(), c.Routes...)
	for _, m := range rpcRoutes() {
		if m.Path != "" {
			g.routes[m.pattern()] = m
		}
	}
	g.mux = runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, jsonCodec{}),
		runtime.WithErrorHandler(g.fail),
		runtime.WithRoutingErrorHandler(g.noRoute),
		runtime.WithMiddlewares(g.checkRequest),
		runtime.WithForwardResponseOption(setHealthStatus),
		runtime.WithIncomingHeaderMatcher(func(string) (string, bool) { return "", false }),
		runtime.WithOutgoingHeaderMatcher(g.outgoingHeader),
		runtime.WithOutgoingTrailerMatcher(func(string) (string, bool) { return "", false }),
		runtime.WithUnescapingMode(runtime.UnescapingModeAllCharacters),
		runtime.WithDisablePathLengthFallback(),
		runtime.WithDisableHTTPMethodOverride(),
		runtime.WithWriteContentLength(),
	)
	for _, register := range []func(context.Context, *runtime.ServeMux, *grpc.ClientConn) error{
		berthv1.RegisterAuthServiceHandler, berthv1.RegisterUserServiceHandler,
		berthv1.RegisterJobServiceHandler, berthv1.RegisterAllocServiceHandler, berthv1.RegisterNodeServiceHandler,
		berthv1.RegisterDeploymentServiceHandler, berthv1.RegisterClusterServiceHandler,
		berthv1.RegisterResourceServiceHandler,
		berthv1.RegisterReservationServiceHandler, berthv1.RegisterEvaluationServiceHandler, berthv1.RegisterNamespaceServiceHandler,
		berthv1.RegisterKeyringServiceHandler, berthv1.RegisterMeshServiceHandler, berthv1.RegisterUsageServiceHandler,
		berthv1.RegisterDeviceServiceHandler,
		berthv1.RegisterMachineServiceHandler,
		berthv1.RegisterRecycleServiceHandler,
		berthv1.RegisterHealthServiceHandler, berthv1.RegisterHistoryServiceHandler,
		berthv1.RegisterVolumeServiceHandler, berthv1.RegisterHostDiskServiceHandler, berthv1.RegisterCephServiceHandler,
		berthv1.RegisterPeeringServiceHandler, berthv1.RegisterReplicationServiceHandler,
		berthv1.RegisterRegistryServiceHandler,
		berthv1.RegisterImageUseServiceHandler,
		berthv1.RegisterSlurmServiceHandler,
		berthv1.RegisterTimeShareServiceHandler,
		berthv1.RegisterPackServiceHandler,
		berthv1.RegisterCatalogueServiceHandler,
		berthv1.RegisterProjectServiceHandler,
		berthv1.RegisterVMServiceHandler,
		berthv1.RegisterCapacityServiceHandler,
		berthv1.RegisterNetworkServiceHandler, berthv1.RegisterCertificateServiceHandler, berthv1.RegisterIncidentServiceHandler,
		berthv1.RegisterPoolPowerServiceHandler,
		berthv1.RegisterServiceServiceHandler, berthv1.RegisterVariableServiceHandler, berthv1.RegisterImageServiceHandler, berthv1.RegisterBackupServiceHandler,
		berthv1.RegisterOperatorServiceHandler, berthv1.RegisterSchedulerServiceHandler, berthv1.RegisterStatusServiceHandler,
	} {
		if err := register(context.Background(), g.mux, c.Conn); err != nil { // the context is not used
			return nil, fmt.Errorf("registering the HTTP routes: %w", err)
		}
	}
	return g, nil
}

// serveREST serves the routes that the schema describes.
func (g *Gateway) serveREST(w http.ResponseWriter, r *http.Request) {
	b, err := readBody(w, r)
	if err != nil {
		WriteProblem(w, err)
		return
	}
	r.Body = b
	g.mux.ServeHTTP(w, r)
}

// checkRequest rejects unknown and malformed path and query parameters. The generated code would
// ignore them, or report them without a name.
func (g *Gateway) checkRequest(next runtime.HandlerFunc) runtime.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request, params map[string]string) {
		pattern, _ := runtime.HTTPPattern(r.Context())
		m, ok := g.routes[r.Method+" "+pattern.String()]
		if !ok {
			WriteProblem(w, problem.New(problem.Internal, "", "the route %s %s has no method", r.Method, pattern))
			return
		}
		query, err := checkParameters(m, r, params)
		if err != nil {
			WriteProblem(w, err)
			return
		}
		r.URL.RawQuery = query.Encode()
		next(w, r, params)
	}
}

// fail writes the response for a failed call.
func (g *Gateway) fail(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, r *http.Request, err error) {
	if b, ok := r.Body.(*body); ok && b.problem != nil {
		err = b.problem
	}
	WriteProblem(w, err)
}

// noRoute writes the response for an unknown route.
func (g *Gateway) noRoute(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, r *http.Request, status int) {
	verbs := g.verbsOf(r.URL.Path)
	switch {
	case len(verbs) > 0:
		status = http.StatusMethodNotAllowed
		w.Header().Set("Allow", strings.Join(verbs, ", "))
		writeProblemAs(w, status, problem.New(problem.Unsupported, "method", "method %s is not allowed for %s", r.Method, r.URL.Path).
			WithRemedy("use %s", rpc.OrList(verbs)))
	case status == http.StatusNotFound:
		WriteProblem(w, problem.New(problem.NotFound, "path", "no route for %s", r.URL.Path).
			WithRemedy("%s", g.hint(r.URL.Path)))
	default:
		WriteProblem(w, problem.New(problem.Invalid, "path", "invalid path %s", r.URL.Path))
	}
}

// verbsOf returns the HTTP methods of a path.
func (g *Gateway) verbsOf(path string) []string {
	for _, m := range g.routes {
		if prefix, _, _ := strings.Cut(m.Path, "{"); m.Deep && len(path) > len(prefix) && strings.HasPrefix(path, prefix) {
			path = m.Path
		}
	}
	var verbs []string
	for _, r := range g.Routes() {
		verb, pattern, _ := strings.Cut(r, " ")
		if matches(pattern, path) && !slices.Contains(verbs, verb) {
			verbs = append(verbs, verb)
		}
	}
	return verbs
}

// hint suggests routes for an unknown path.
func (g *Gateway) hint(path string) string {
	if len(g.verbsOf("/v1"+path)) > 0 {
		return "use /v1" + path
	}
	first, _, _ := strings.Cut(strings.TrimPrefix(path, "/v1/"), "/")
	var paths []string
	for _, r := range g.Routes() {
		_, pattern, _ := strings.Cut(r, " ")
		if first != "" && strings.HasPrefix(pattern, "/v1/"+first) && !slices.Contains(paths, pattern) {
			paths = append(paths, pattern)
		}
	}
	if len(paths) > 0 {
		slices.Sort(paths)
		return "use " + rpc.OrList(paths)
	}
	return "see /v1/openapi.json for all paths"
}

// Routes returns all routes, such as "GET /v1/jobs", sorted.
func (g *Gateway) Routes() []string {
	var all []string
	for _, m := range g.routes {
		all = append(all, m.Verb+" "+m.Path)
	}
	for _, h := range g.Handwritten {
		all = append(all, h.Verb+" "+h.Path)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func matches(pattern, path string) bool {
	want, have := strings.Split(pattern, "/"), strings.Split(path, "/")
	return slices.EqualFunc(want, have, func(want, have string) bool {
		return want == have || strings.HasPrefix(want, "{") && have != ""
	})
}

// setHealthStatus sets status 503 on an unhealthy server's response.
func setHealthStatus(_ context.Context, w http.ResponseWriter, resp proto.Message) error {
	if h, ok := resp.(*berthv1.Health); ok && !h.GetHealthy() {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	return nil
}

// outgoingHeader selects the response headers to expose.
func (g *Gateway) outgoingHeader(key string) (string, bool) {
	return http.CanonicalHeaderKey(key), slices.Contains(g.cfg.Headers, key)
}

// callContext returns the gRPC context for a hand-written route.
func callContext(r *http.Request) context.Context {
	return metadata.NewOutgoingContext(r.Context(), CallerMetadata(r))
}
