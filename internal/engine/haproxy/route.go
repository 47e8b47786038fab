package haproxy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// idempotentMethods may be retried after an instance has received the request.
const idempotentMethods = "GET HEAD OPTIONS PUT DELETE TRACE"

func scheme(l *berthv1.Listener) string {
	if l.GetTls() != nil {
		return "https"
	}
	return "http"
}

// refuse returns a rule that answers with an error, or closes a TCP connection. Stat.Denied counts both.
func refuse(l *berthv1.Listener, status int, message string) string {
	if !isHTTP(l) {
		return "tcp-request content reject"
	}
	return fmt.Sprintf(`http-request deny status %d content-type text/plain string "%s\n" hdr retry-after 1`, status, message)
}

// route renders the backends of a route.
func (r *renderer) route(l *berthv1.Listener, name string, route *berthv1.Route) {
	r.routeSection(l, name, name, route)
	if route.GetRateLimit() > 0 {
		r.line("%s gpc0_rate(1s)", clientTable)
	}
	if route.GetRedirect() != nil {
		r.redirect(l, route)
		return
	}
	servers, err := r.in.servers(route)
	r.fail(err)
	b := Backend{Name: name, Route: route, HTTP: isHTTP(l), Servers: servers, tls: r.tls}
	r.forward(l, b)
	r.hold(l, b)
	if b.isHTTP2() {
		second := b
		second.Name, second.http1 = b.http1Name(), true
		r.routeSection(l, second.Name, name, route)
		r.forward(l, second)
		r.config.Backends = append(r.config.Backends, second) // gets its servers before b's release held requests
	}
	r.config.Backends = append(r.config.Backends, b)
}

// routeSection starts a backend of a route. table names the backend that has the table of clients.
func (r *renderer) routeSection(l *berthv1.Listener, name, table string, route *berthv1.Route) {
	r.section("backend %s", name)
	r.line("mode %s", mode(l))
	if limit := route.GetRateLimit(); limit > 0 {
		// Refused requests do not count, so a client that sends too many still gets its share.
		r.line("%s track-sc1 src table %s", rule(l), table)
		r.line("%s if { sc1_gpc0_rate ge %d }", refuse(l, 429, "Too many requests."), limit)
		r.line("%s sc-inc-gpc0(1)", rule(l))
	}
}

// forward renders the rules and servers of a backend.
func (r *renderer) forward(l *berthv1.Listener, b Backend) {
	route := b.Route
	r.line("%s lua.wake if { var(%s) -m bool }", rule(l), b.standbyVariable())
	r.balance(route)
	r.line("timeout connect %d", millis(route.GetConnectTimeout()))
	r.line("timeout queue %d", millis(route.GetTimeout()))
	r.line("timeout tunnel %d", millis(l.GetIdleTimeout()))
	r.line("retries %d", route.GetRetries())
	r.line("option redispatch 1")
	if b.HTTP {
		r.forwardHTTP(l, route)
	}
	if b.isHTTP2() {
		r.declineUpgrades()
		r.countGRPCErrors()
	}
	if b.HTTP && route.GetStickyCookie() != "" {
		r.stickyCookie(l, route)
	}
	if b.isHTTP2() {
		r.line("use-server %%[var(txn.websocket_server)] if { var(txn.websocket_server) -m found }")
	}
	if route.GetEjectAfter() > 0 {
		r.line("option allbackups")
	}
	if options := b.serverOptions() + b.proxyOption() + b.ejectionOptions(); options != "" {
		r.line("#%s", options) // a change needs a reload
	}
	for _, s := range b.Servers {
		r.dynamic("server %s", b.serverArguments(s))
	}
}

func isHTTP2(route *berthv1.Route) bool {
	return route.GetBackendProtocol() == "http2" && route.GetRedirect() == nil
}

func (b Backend) isHTTP2() bool { return b.HTTP && isHTTP2(b.Route) }

func (b Backend) serverOptions() (options string) {
	if limit := b.Route.GetMaxInstanceRequests(); limit > 0 {
		options += fmt.Sprintf(" maxconn %d", limit)
	}
	return options
}

func (b Backend) proxyOption() string {
	return map[string]string{"v1": " send-proxy", "v2": " send-proxy-v2"}[b.Route.GetProxyProtocol()]
}

// ejectionOptions marks a server down after errors. Only health checks can bring it back, so their number and
// interval set the duration, to within one interval.
func (b Backend) ejectionOptions() string {
	const checks = 5
	if b.Route.GetEjectAfter() == 0 {
		return ""
	}
	layer := 4
	if b.HTTP {
		layer = 7
	}
	return fmt.Sprintf(" check inter %d rise %d fall %[2]d observe layer%d error-limit %d on-error mark-down",
		resource.EjectionTime(b.Route).Milliseconds()/checks, checks, layer, b.Route.GetEjectAfter())
}

// serverArguments describes a server in the configuration and to the runtime API. HAProxy 2.6 needs the
// explicit ID to put an added server on the hash ring.
func (b Backend) serverArguments(s Server) string {
	options := b.serverOptions()
	if b.http1 || b.isHTTP2() && s.verifyHost != "" {
		options += dualServer
	} else if b.isHTTP2() {
		options += http2Server
	}
	if s.verifyHost == "" {
		options += b.proxyOption()
	} else {
		options += b.tls + " no-ssl-reuse alpn " + meshALPN + " verifyhost " + s.verifyHost
	}
	if s.backup {
		options += " backup"
	} else {
		options += b.ejectionOptions()
	}
	return fmt.Sprintf("%s %s id %d weight %d%s", s.Name, s.Address, s.ID, s.Weight, options)
}

func (r *renderer) balance(route *berthv1.Route) {
	switch route.GetBalance() {
	case "least-connections":
		r.line("balance leastconn")
	case "hash":
		if header, ok := strings.CutPrefix(route.GetHash(), "header:"); ok {
			r.line("balance hdr(%s)", r.name(header))
		} else if route.GetHash() == "path" {
			r.line("balance uri path-only")
		} else {
			r.line("balance source")
		}
		r.line("hash-type consistent")
	default:
		r.line("balance roundrobin")
	}
}

func (r *renderer) forwardHTTP(l *berthv1.Listener, route *berthv1.Route) {
	r.line("timeout server %d", millis(route.GetTimeout()))
	if route.GetRetries() > 0 {
		r.line("retry-on conn-failure empty-response")
		r.line("http-request disable-l7-retry unless { method %s }", idempotentMethods)
	}
	if r.in.Sidecar {
		r.line("http-reuse always") // a task without keep-alive must not cost a handshake per request
	} else {
		r.forwardedHeaders(l)
	}
	rewrite := route.GetRewrite()
	r.replacePrefix(route, rewrite.GetPath())
	if host := rewrite.GetHost(); host != "" {
		r.line("http-request set-header x-forwarded-host %%[req.fhdr(host)]")
		r.line("http-request set-header host %s", r.value(host))
	}
	r.setHeaders("http-request", rewrite.GetRequestHeaders())
	r.setHeaders("http-response", rewrite.GetResponseHeaders())
}

// forwardedHeaders replaces the headers that describe the client.
func (r *renderer) forwardedHeaders(l *berthv1.Listener) {
	// CGI and WSGI servers read an underscore in a name as a hyphen.
	r.line("http-request del-header '^(x[-_](forwarded[-_].*|real[-_]ip)|forwarded)$' -m reg")
	// An instance that is a proxy would remove the headers that Connection names, including those set below.
	r.line("http-request set-header connection upgrade if { req.hdr(connection) -i upgrade }")
	r.line("http-request del-header connection unless { req.hdr(connection) -i upgrade }")
	r.line("http-request add-header x-forwarded-proto %s", scheme(l))
	r.line("http-request add-header x-forwarded-for %%[src]")
}

func (r *renderer) setHeaders(keyword string, headers map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		if headers[name] == "" {
			r.line("%s del-header %s", keyword, r.name(name))
		} else {
			r.line("%s set-header %s %s", keyword, r.name(name), r.value(headers[name]))
		}
	}
}

// stickyCookie stores the server's name in a cookie. HAProxy's own cookies do not work for servers
// that the runtime API adds.
func (r *renderer) stickyCookie(l *berthv1.Listener, route *berthv1.Route) {
	name, attributes := r.name(route.GetStickyCookie()), "; HttpOnly; SameSite=Lax"
	if l.GetTls() != nil {
		attributes += "; Secure"
	}
	path := cmp.Or(pathPrefix(route), "/")
	if strings.Contains(path, ";") { // not allowed in an attribute
		path = "/"
	}
	r.line("http-request set-var(txn.sticky) req.cook(%s)", name)
	r.line("use-server %%[var(txn.sticky)] if { var(txn.sticky) -m found }")
	r.line("http-response add-header set-cookie %s=%%s%s unless { srv_name,strcmp(txn.sticky) eq 0 }", name, r.value("; Path="+path+attributes))
}

// replacePrefix replaces the route's path prefix, unless replacement is empty.
func (r *renderer) replacePrefix(route *berthv1.Route, replacement string) {
	if replacement == "" {
		return
	}
	r.line("http-request set-var(txn.rest) path,bytes(%d)", len(pathPrefix(route)))
	r.line("http-request set-path %s", r.value(replacement))
	r.line("http-request set-path %s%%[var(txn.rest)] if { var(txn.rest) -m len gt 0 }", r.value(strings.TrimSuffix(replacement, "/")))
}

func (r *renderer) redirect(l *berthv1.Listener, route *berthv1.Route) {
	to := route.GetRedirect()
	if to.GetHost() == "" {
		r.line(`http-request return status 400 content-type text/plain string "The request has no Host header.\n" unless { req.fhdr(host) -m len gt 0 }`)
	}
	r.replacePrefix(route, to.GetPath())
	r.line("http-request set-var(txn.name) 'req.fhdr(host),regsub(:[0-9]*$,)'")
	host, port, target := cmp.Or(r.value(to.GetHost()), "%[var(txn.name)]"), "", cmp.Or(to.GetScheme(), scheme(l))
	switch {
	case to.GetPort() == 0 && target == scheme(l):
		r.line("http-request set-var(txn.port) 'req.fhdr(host),regsub(^.*:,:)' if { req.fhdr(host) -m reg :[0-9]+$ }")
		port = "%[var(txn.port)]"
	case to.GetPort() != 0 && to.GetPort() != map[string]uint32{"http": 80, "https": 443}[target]:
		port = fmt.Sprintf(":%d", to.GetPort())
	}
	r.line("http-request redirect code %d location %s://%s%s%%[pathq]", to.GetStatus(), r.value(target), host, port)
}

// hold renders the backend in which requests wait for a server.
func (r *renderer) hold(l *berthv1.Listener, b Backend) {
	timeout, interval := millis(b.Route.GetHoldTimeout()), 20
	r.section("backend %s", b.HoldName())
	if b.HTTP {
		r.line("option abortonclose")
	} else {
		// In a TCP rule, a sleep that is shorter than the current iteration of HAProxy's event loop loses
		// its timer, and lasts until the inspection ends.
		interval = 250
		r.line("tcp-request inspect-delay %d", timeout+1000)
	}
	r.line("%s lua.wake", rule(l))
	r.line("%s set-var(txn.released) srv_conn(%s/%s)", rule(l), b.HoldName(), HandOverServer)
	r.line("%s if { be_conn,sub(txn.released) gt %d }", refuse(l, 503, "Too many requests are waiting for an instance."), b.Route.GetMaxHeld())
	r.line("%s lua.hold %s %d %d", rule(l), b.Name, timeout, interval)
	r.line("%s if { nbsrv(%s) eq 0 } !{ stopping }", refuse(l, 503, "No instance is ready."), b.Name)
	if !b.isHTTP2() {
		r.handOver(l, "")
		return
	}
	r.line("%s if %s !{ stopping }", refuse(l, 503, "No instance is ready."), b.awaitsWakeUp())
	r.declineUpgrades()
	r.handOver(l, dualServer) // gRPC does not survive HTTP/1.1
}
