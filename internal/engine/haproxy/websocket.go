package haproxy

import (
	_ "embed" // for websocket.lua
	"fmt"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A server that speaks HTTP/2 accepts WebSockets either over HTTP/2 (RFC 8441) or over HTTP/1.1, and HAProxy
// must be told which. A route with such servers therefore has a second backend with the same servers and the
// option "ws h1", and websocket.lua selects the backend.

//go:embed websocket.lua
var webSocketScript []byte

const (
	// http2Server holds the options of a server that speaks HTTP/2, also for WebSockets.
	http2Server = " proto h2"
	// dualServer holds the options of a server that speaks HTTP/2, and HTTP/1.1 for WebSockets. HAProxy is one.
	dualServer = http2Server + " ws h1"

	isWebSocket = "{ req.hdr(upgrade) -i websocket }"
	// wantsHTTP1 and versionUnknown test the result of lua.websocket.
	wantsHTTP1     = "{ var(txn.websocket) -m str h1 }"
	versionUnknown = "{ var(txn.websocket) -m str unknown }"

	// maxProbed keeps a probe list within one command of the runtime API.
	maxProbed = 128
)

// http1Name returns the name of the backend for a route's WebSockets over HTTP/1.1.
func (b Backend) http1Name() string { return b.Name + "_h1" }

// probeVariable holds probeList.
func (b Backend) probeVariable() string { return "proc.probe_" + b.Name }

// probeList returns an expression for the servers to probe. Meshed instances are omitted: their sidecars
// accept both versions.
func (b Backend) probeList() string {
	var list []string
	for _, s := range b.Servers {
		if !s.backup && s.verifyHost == "" && len(list) < maxProbed {
			list = append(list, fmt.Sprintf("%s/%s/%d", s.Name, s.Address, s.Weight))
		}
	}
	return "str(+" + strings.Join(list, "+") + ")"
}

// awaitsWakeUp is the condition for a WebSocket that is held because a standby instance is too slow to answer a probe.
func (b Backend) awaitsWakeUp() string {
	return fmt.Sprintf("%s { var(%s) -m bool }", versionUnknown, b.standbyVariable())
}

// probeWebSocket renders the rule that selects the HTTP version of a WebSocket that meets conditions.
func (r *renderer) probeWebSocket(backend string, route *berthv1.Route, conditions string) {
	proxyProtocol, cookie := "-", "-"
	if route.GetProxyProtocol() != "" {
		proxyProtocol = r.name(route.GetProxyProtocol())
	}
	if route.GetStickyCookie() != "" {
		cookie = r.name(route.GetStickyCookie())
	}
	r.line("http-request lua.websocket %s %s %s if %s%s !{ var(txn.websocket) -m found }", backend, proxyProtocol, cookie, isWebSocket, conditions)
}

// taskServers renders the servers for the task behind a sidecar.
func (r *renderer) taskServers(s Inbound) {
	if s.Protocol != "http2" {
		r.line("server task %s", s.Target)
		return
	}
	b := Backend{Name: s.name(), Servers: []Server{{Name: "task", Address: s.Target, Weight: 1}}}
	r.variables = append(r.variables, b.probeVariable()+" "+b.probeList())
	r.line("server task %s%s", s.Target, http2Server)
	r.line("server task_h1 %s%s weight 0", s.Target, dualServer)
	r.line("use-server task_h1 if %s", wantsHTTP1)
}

// declineUpgrades makes a request that offers a protocol other than WebSocket an ordinary one. HAProxy would
// send it to an HTTP/2 server as an extended CONNECT, even after 3.0 has removed an offer of h2c from Upgrade.
func (r *renderer) declineUpgrades() {
	for _, header := range []string{"connection", "http2-settings", "upgrade"} {
		r.line("http-request del-header %s unless %s", header, isWebSocket)
	}
}
