package haproxy

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// IdentityFile holds the SVID and its key. Its name is fixed, so that the runtime API can replace it.
	IdentityFile = "svid.pem"
	// callerHeader carries the caller's SPIFFE ID to the service.
	callerHeader = "spiffe-id"
	// meshALPN distinguishes the mesh's TLS from TLS that a service terminates itself.
	meshALPN = "berth-mesh"
	// unsafePath matches the paths that a service might resolve to a place outside their prefix.
	unsafePath = `[^\n]*(?i:/\.\.?[/;\n]|%(?:2e|2f|5c|25)|[\x5c#])`
)

// Inbound is a service of the mesh that a replica provides.
type Inbound struct {
	Service string
	// Protocol is as in Service.protocol.
	Protocol string
	// Binds have the same port.
	Binds []netip.AddrPort
	// Target is the address of the task that a sidecar forwards to.
	Target netip.AddrPort

	// listener is what a load balancer forwards to instead.
	listener *berthv1.Listener
}

func (s Inbound) name() string { return fmt.Sprint("mesh", s.Binds[0].Port()) }

func (s Inbound) isHTTP() bool { return s.Protocol != "tcp" }

// identity adds the files of the SVID, if there is one.
func (r *renderer) identity() {
	svid := r.in.SVID
	if svid == nil {
		return
	}
	r.mutableFile(&r.config.keyPairs, IdentityFile, svid.GetChain(), svid.GetKey())
	r.tls = fmt.Sprintf(" ssl crt %s ca-file %s verify required ssl-min-ver TLSv1.3", IdentityFile, r.file(".ca", []byte(svid.GetBundle())))
	r.preload(r.tls)
}

// inbound renders a service. As for a listener, an old worker passes its requests to the newest one, so a
// new policy also applies to open connections.
func (r *renderer) inbound(s Inbound) {
	if r.tls == "" {
		r.fail(errors.New("a service of the mesh needs an identity"))
	}
	name, policy := s.name(), r.in.Policies[s.Service]
	r.config.Inbound[name] = s.Service
	// A resumed session would outlive the caller's certificate.
	tls := r.tls + " no-tls-tickets"
	if traffickind.Permissive(policy) {
		r.detectTLS(s)
		r.section("frontend %s", name)
		r.line("bind unix@%s_tls.sock mode 666 accept-proxy%s", name, tls)
		r.line("bind unix@%s_plain.sock mode 666 accept-proxy", name)
	} else {
		r.section("frontend %s", name)
		r.bindInbound(s, tls)
	}
	r.line("tcp-request session set-var(sess.caller) ssl_c_s_dn(description)")
	r.inboundFrontend(s)
	if s.isHTTP() {
		r.line("http-request del-header %s", callerHeader)
		r.line("http-request del-header %s", strings.ReplaceAll(callerHeader, "-", "_")) // the same to CGI and WSGI servers
		r.line("http-request add-header %s %%[var(sess.caller)] if { var(sess.caller) -m found }", callerHeader)
		r.line("use_backend %s_newest if { stopping } { var(%s) -m bool }", name, replacedVariable)
		r.section("frontend %s_inner", name)
		r.line("bind unix@%s.sock mode 666 accept-proxy", name)
		r.inboundFrontend(s)
		r.section("backend %s_newest", name)
		r.line("mode http")
		r.forwardToSocket(name, true)
	}
	r.inboundBackend(s, policy)
}

func (r *renderer) bindInbound(s Inbound, options string) {
	for _, address := range s.Binds {
		if address.Addr() == netip.IPv6Unspecified() {
			r.line("bind %s v6only%s", address, options)
		} else {
			r.line("bind %s%s", r.bindAddress(address), options)
		}
	}
	r.line("option clitcpka")
}

func (r *renderer) inboundFrontend(s Inbound) {
	r.line("maxconn %d", s.connections())
	r.line("timeout client 24h")
	if s.isHTTP() {
		r.line("mode http")
		r.line("option idle-close-on-response")
		r.line("timeout http-request %d", requestTimeoutMillis)
		r.line("timeout http-keep-alive 1h")
	}
	r.line("default_backend %s_service", s.name())
}

func (s Inbound) connections() uint32 {
	if s.listener != nil {
		return s.listener.GetMaxConnections()
	}
	return sidecarConnections
}

// detectTLS renders the frontend that separates the mesh's connections from others.
func (r *renderer) detectTLS(s Inbound) {
	// If the service speaks first, as MySQL does, a client without TLS waits for the whole delay.
	name, delay, isMesh := s.name(), 1000, "{ req.ssl_alpn "+meshALPN+" }"
	if s.isHTTP() {
		delay, isMesh = requestTimeoutMillis, "{ req.ssl_hello_type 1 }"
	}
	r.section("frontend %s_any", name)
	r.bindInbound(s, "")
	r.line("maxconn %d", s.connections())
	r.line("timeout client 24h")
	r.line("tcp-request inspect-delay %d", delay)
	r.line("tcp-request content accept if %s", isMesh)
	r.line("use_backend %s_tls if %s", name, isMesh)
	r.line("default_backend %s_plain", name)
	for _, kind := range []string{"_tls", "_plain"} {
		r.section("backend %s", name+kind)
		r.forwardToSocket(name+kind, false)
	}
}

// forwardToSocket ends a backend that leads to another frontend.
func (r *renderer) forwardToSocket(name string, http bool) {
	r.line("server socket unix@%s.sock send-proxy-v2", name)
	if http {
		r.line("option http-server-close")
		r.line("http-reuse never")
		r.line("server h2 unix@%s.sock send-proxy-v2%s weight 0", name, dualServer)
		r.line("use-server h2 if { fc_http_major 2 }")
	}
}

// inboundBackend applies a policy, and forwards to the service. Its table counts the calls that no rule allows.
func (r *renderer) inboundBackend(s Inbound, policy *berthv1.ServicePolicy) {
	keyword, caller, request, refusal := "tcp-request content", "var(sess.caller)", "", "reject"
	r.section("backend %s_service", s.name())
	if s.Protocol == "http2" && s.listener == nil { // before the policy, whose rule ends the evaluation
		r.declineUpgrades()
		r.line("http-request set-var(txn.route) str(%s)", s.name())
		r.line("http-request lua.websocket if %s", isWebSocket)
	}
	accept := "accept"
	if s.isHTTP() {
		keyword, accept, caller, request = "http-request", "allow", "req.fhdr("+callerHeader+")", `%[method]\n%[path]\n`
		refusal = `return status 403 content-type text/plain string "The service_policy does not allow this call.\n"`
		r.line("mode http")
		// After that upgrade, the policy would not see the connection's further requests.
		r.line("http-request del-header upgrade if { req.fhdr(upgrade) -i -m sub h2c }")
	}
	r.line("stick-table type string len 400 size 1000 expire 1h store gpc0")
	var entries []string
	for _, rule := range policy.GetRules() {
		entries = append(entries, r.ruleEntries(rule)...)
	}
	r.line(`%s set-var-fmt(txn.call) %%[%s]/\n%s`, keyword, caller, request)
	r.line("%s %s if { var(txn.call),%s -m str allow }", keyword, accept, r.patternMap(s.name(), entries, "deny"))
	r.line("%s set-var-fmt(txn.caller) %%[%s]/", keyword, caller)
	r.line("%s track-sc2 var(txn.caller)", keyword)
	r.line("%s sc-inc-gpc0(2)", keyword)
	if !traffickind.Permissive(policy) {
		r.line("%s %s", keyword, refusal)
	}
	if s.listener != nil {
		r.forwardToSocket(frontendName(s.listener), s.isHTTP())
		return
	}
	r.line("retries 0")
	if s.isHTTP() {
		r.line("errorfile 503 /dev/null") // without a response, the caller retries on another instance
	}
	r.taskServers(s)
}

// ruleEntries returns the map entries of a rule. The key is the caller with a final slash, and for HTTP also the
// method and the path.
func (r *renderer) ruleEntries(rule *berthv1.ServiceRule) (entries []string) {
	trustDomain, _, _ := strings.Cut(strings.TrimPrefix(r.in.SVID.GetId(), "spiffe://"), "/")
	path := strings.TrimSuffix(traffickind.RuleCaller(rule, r.in.Namespace).Path(), "/"+traffickind.AnyNamespace)
	pattern := "^" + literal("spiffe://"+trustDomain+path+"/") + anyLine + `\n`
	var methods []string
	for _, method := range rule.GetMethods() {
		methods = append(methods, literal(method))
	}
	if len(methods)+len(rule.GetPaths()) > 0 {
		pattern += "(?:" + cmp.Or(strings.Join(methods, "|"), anyLine) + `)\n`
	}
	if len(rule.GetPaths()) == 0 {
		return []string{pattern + " allow"}
	}
	for _, prefix := range rule.GetPaths() {
		entries = append(entries, pattern+"(?=/)(?="+prefixPattern(prefix)+`\n)(?!`+unsafePath+") allow")
	}
	return entries
}
