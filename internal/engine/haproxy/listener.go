package haproxy

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// requestTimeoutMillis bounds the wait for a request's headers or a TLS ClientHello.
	requestTimeoutMillis = 30_000
	// clientTable is a table of up to 100,000 client addresses.
	clientTable = "stick-table type ipv6 size 100k expire 10s store"
)

func isHTTP(l *berthv1.Listener) bool { return l.GetProtocol() == "http" }

// rule returns the keyword of a listener's request rules.
func rule(l *berthv1.Listener) string {
	if isHTTP(l) {
		return "http-request"
	}
	return "tcp-request content"
}

func mode(l *berthv1.Listener) string {
	if isHTTP(l) {
		return "http"
	}
	return "tcp"
}

func frontendName(l *berthv1.Listener) string { return fmt.Sprintf("%s%d", mode(l), l.GetPort()) }

func routeName(l *berthv1.Listener, i int) string { return fmt.Sprintf("%s_%d", frontendName(l), i) }

// listener renders two frontends with the same routes. Clients connect to the first. The second is a
// Unix socket that always leads to the newest worker: it receives released requests, and those that
// reach an old worker, whose servers can no longer be changed.
func (r *renderer) listener(l *berthv1.Listener) {
	binds := slices.DeleteFunc(slices.Clone(r.in.Binds), func(a netip.AddrPort) bool { return uint32(a.Port()) != l.GetPort() })
	if len(binds) == 0 {
		return
	}
	name := frontendName(l)
	if l.GetMeshService() == "" {
		r.config.Listeners[name] = l.GetName()
		r.clientFrontend(l, binds)
	} else {
		s := Inbound{Service: l.GetMeshService(), Protocol: l.GetProtocol(), Binds: binds, listener: l}
		r.config.Listeners[s.name()] = l.GetName()
		r.inbound(s)
	}

	r.section("frontend %s_inner", name)
	r.line("bind unix@%s.sock mode 666 accept-proxy", name)
	r.frontend(l, "fc_pp_authority")

	r.section("backend %s_newest", name)
	r.handOver(l, "")
	if isHTTP(l) {
		r.line("server h2 unix@%s.sock send-proxy-v2%s weight 0", name, dualServer)
		r.line("use-server h2 if { fc_http_major 2 }")
	}
	for i, route := range l.GetRoutes() {
		r.route(l, routeName(l, i), route)
	}
	if isHTTP(l) {
		r.section("backend %s_unrouted", name)
		r.line("mode http")
		r.line(`http-request return status 404 content-type text/plain string "No route matches the request.\n"`)
	}
}

func (r *renderer) clientFrontend(l *berthv1.Listener, binds []netip.AddrPort) {
	r.section("frontend %s", frontendName(l))
	for _, bind := range binds {
		r.line("bind %s%s", r.bindAddress(bind), r.bindOptions(l))
	}
	stage := "connection"
	if l.GetAcceptProxy() {
		stage = "session" // after the PROXY header
	}
	for _, text := range l.GetAllowFrom() {
		source, err := resource.ParseSource(text)
		r.fail(err)
		r.line("acl allowed src %s", source)
	}
	if len(l.GetAllowFrom()) > 0 {
		r.line("tcp-request %s reject unless allowed", stage)
	}
	if limit := l.GetMaxClientConnections(); limit > 0 {
		r.line("%s conn_cur", clientTable)
		r.line("tcp-request %s track-sc0 src", stage)
		r.line("tcp-request %s reject if { sc0_conn_cur gt %d }", stage, limit)
	}
	r.frontend(l, "ssl_fc_sni")
}

func (r *renderer) bindOptions(l *berthv1.Listener) (options string) {
	if l.GetAcceptProxy() {
		options = " accept-proxy"
	}
	if l.GetTls() == nil {
		return options
	}
	var list []byte
	for _, c := range r.in.Status.GetCertificates() {
		if pem := r.in.Certificates[c.GetVariable()]; c.GetListener() == l.GetName() && pem != "" {
			list = append(list, r.file(".pem", []byte(pem))+"\n"...)
		}
	}
	if list == nil {
		r.fail(fmt.Errorf("listener %.80q has no certificate", l.GetName()))
	}
	options += " ssl crt-list " + r.file(".list", list)
	if isHTTP(l) {
		options += " alpn h2,http/1.1"
	}
	return options
}

// frontend renders the routing of a listener. sni fetches the server name of a terminated TLS connection.
func (r *renderer) frontend(l *berthv1.Listener, sni string) {
	idle := millis(l.GetIdleTimeout())
	r.line("mode %s", mode(l))
	r.line("maxconn %d", l.GetMaxConnections())
	r.line("timeout client %d", idle)
	host := sni
	switch l.GetProtocol() {
	case "http":
		host = "req.fhdr(host),field(1,:)"
		r.line("option idle-close-on-response")
		r.line("timeout http-keep-alive %d", idle)
		r.line("timeout http-request %d", min(idle, requestTimeoutMillis))
	case "tls":
		host = "req.ssl_sni"
		r.line("tcp-request inspect-delay %d", min(idle, requestTimeoutMillis))
		r.line("tcp-request content reject unless { req.ssl_hello_type 1 }")
	}
	if r.in.Spec.GetAccessLog() || slices.ContainsFunc(l.GetRoutes(), func(route *berthv1.Route) bool { return route.GetHost() != "" }) {
		r.line("%s set-var(txn.host) %s,lower,rtrim(.)", rule(l), host)
	}
	if r.in.Spec.GetAccessLog() {
		r.accessLog(l)
	}
	if isHTTP(l) && l.GetTls() == nil {
		r.answerChallenges()
	}
	r.selectRoute(l)
}

// selectRoute renders the rules that select the backend of the first matching route.
func (r *renderer) selectRoute(l *berthv1.Listener) {
	name := frontendName(l)
	var conditions []string
	for i, route := range l.GetRoutes() {
		b := Backend{Name: routeName(l, i), Route: route, HTTP: isHTTP(l)}
		if conditions = append(conditions, r.conditions(b.Name, route)); b.isHTTP2() {
			r.probeWebSocket(b.Name, route, conditions[i])
		} else if slices.ContainsFunc(l.GetRoutes()[i:], isHTTP2) && isHTTP(l) { // no later route probes
			r.line("http-request set-var(txn.websocket,ifnotset) str(h1) if %s%s", isWebSocket, conditions[i])
		}
	}
	r.line("use_backend %s_newest if { stopping } { var(%s) -m bool }", name, replacedVariable)
	for i, route := range l.GetRoutes() {
		backend, matches := routeName(l, i), conditions[i]
		b := Backend{Name: backend, Route: route, HTTP: isHTTP(l)}
		if route.GetRedirect() == nil { // nbsrv is 0 in a stopping worker, although its servers work
			r.line("use_backend %s if%s { nbsrv(%s) eq 0 } !{ stopping }", b.HoldName(), matches, backend)
		}
		if b.isHTTP2() {
			r.line("use_backend %s if%s %s !{ stopping }", b.HoldName(), matches, b.awaitsWakeUp())
			r.line("use_backend %s if%s %s", b.http1Name(), matches, wantsHTTP1)
		}
		if matches == "" {
			r.line("default_backend %s", backend)
			return
		}
		r.line("use_backend %s if%s", backend, matches)
	}
	if isHTTP(l) {
		r.line("default_backend %s_unrouted", name)
	}
}

// conditions declares the ACLs of a route, and returns their names, each after a space.
func (r *renderer) conditions(backend string, route *berthv1.Route) (names string) {
	acl := func(suffix, format string, args ...any) {
		r.line("acl %s_%s %s", backend, suffix, fmt.Sprintf(format, args...))
		names += " " + backend + "_" + suffix
	}
	if domain, wildcard := strings.CutPrefix(route.GetHost(), "*."); wildcard {
		acl("host", "var(txn.host),hex -m end %s", r.pattern("."+domain))
	} else if domain != "" {
		acl("host", "var(txn.host) -m bin %s", r.pattern(domain))
	}
	if prefix := pathPrefix(route); prefix != "" {
		acl("path", "%s", r.pathMatch(prefix))
	}
	for i, header := range slices.Sorted(maps.Keys(route.GetHeaders())) {
		acl(fmt.Sprint("header", i), "req.fhdr(%s) -m bin %s", r.name(header), r.pattern(route.GetHeaders()[header]))
	}
	return names
}

// pathMatch returns the ACL for the paths that start with whole segments. prefix has no final slash.
func (r *renderer) pathMatch(prefix string) string {
	return fmt.Sprintf("path,bytes(0,%d),concat(/),bytes(0,%[1]d) -m bin %s", len(prefix)+1, r.pattern(prefix+"/"))
}

func pathPrefix(route *berthv1.Route) string { return strings.TrimSuffix(route.GetPath(), "/") }

// accessLog logs to the task's stdout. Even escaped, a line fits in the 4 KiB that a pipe keeps together.
func (r *renderer) accessLog(l *berthv1.Listener) {
	fields := `"time":"%[date,utime(%Y-%m-%dT%H:%M:%SZ)]","listener":"` + r.value(r.name(strings.Trim(l.GetName(), "()"))) +
		`","client":"%ci","host":"%[var(txn.host),bytes(0,128),json(ascii)]"`
	if isHTTP(l) {
		// Routing cuts the host at its first colon, which may be part of an IPv6 address.
		r.line("http-request set-var(txn.host) 'req.fhdr(host),regsub(:[0-9]*$,)' if { var(txn.host) -m beg [ }")
		r.line("http-request set-var(txn.path) path,bytes(0,400)")
		fields += `,"method":"%[capture.req.method,bytes(0,16),json(ascii)]","path":"%[var(txn.path),json(ascii)]","status":%ST,"duration_ms":%Ta`
	} else {
		fields += `,"duration_ms":%Tt`
	}
	r.line("log stdout len 4095 format raw local0")
	r.line(`log-format '{%s,"route":"%%b","instance":"%%s","bytes_in":%%U,"bytes_out":%%B,"termination":"%%ts"}'`, fields)
}

// handOver ends a backend that passes its requests to the newest worker, which also logs them.
func (r *renderer) handOver(l *berthv1.Listener, serverOptions string) {
	r.line("mode %s", mode(l))
	r.line("timeout tunnel %d", millis(l.GetIdleTimeout()))
	r.line("%s set-log-level silent", rule(l))
	if isHTTP(l) {
		r.line("option http-server-close")
		r.line("http-reuse never")
	}
	r.line("server %s unix@%s.sock send-proxy-v2 proxy-v2-options authority%s", HandOverServer, frontendName(l), serverOptions)
}
