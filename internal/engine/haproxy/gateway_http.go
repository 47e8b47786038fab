package haproxy

const (
	// gatewayALPN marks a connection between gateways that carries HTTP requests.
	gatewayALPN = "berth-http"
	// sendExport makes a server send the name of the export's backend, as the unique ID of a PROXY header.
	sendExport = "send-proxy-v2 proxy-v2-options unique-id"
)

// exportedHTTP renders the frontend that chooses an instance for each of a peer's requests. Peers keep their
// connections open, so one that was tied to an instance would outlast that instance's place in the service.
func (r *gatewayRenderer) exportedHTTP() {
	r.section("frontend exports")
	r.line("maxconn %d", gatewayConnections)
	r.line("timeout http-keep-alive 1h")
	r.line("unique-id-format %%[fc_pp_unique_id]")
	r.reloadableHTTP("exports")
	r.line("use_backend http_%%[fc_pp_unique_id] if { fc_pp_unique_id,regsub(^,http_),nbsrv -m found }")
	r.line("use_backend http_%%[fc_pp_unique_id,field(1,.)]") // the last instance has left the mesh
	r.line("default_backend unavailable")
	r.newestWorker("exports", sendExport)
}

// reloadableHTTP makes a frontend keep its idle connections during a reload, because a client may be sending
// a request on one. That request goes to the newest worker, and its response closes the connection.
func (r *gatewayRenderer) reloadableHTTP(name string) {
	r.line("bind unix@%s.sock mode 666 accept-proxy", name)
	r.line("mode http")
	r.line("option idle-close-on-response")
	r.line("use_backend %s_newest if { stopping } { var(%s) -m bool }", name, replacedVariable)
}

// retryIdempotent makes an HTTP backend retry the requests that a stopping server has not answered.
func (r *gatewayRenderer) retryIdempotent() {
	r.line("retry-on conn-failure empty-response")
	r.line("http-request disable-l7-retry unless { method %s }", idempotentMethods)
}

// newestWorker renders the backend that reloadableHTTP refers to.
func (r *gatewayRenderer) newestWorker(name, serverOptions string) {
	r.section("backend %s_newest", name)
	r.line("mode http")
	r.line("option http-server-close")
	r.line("http-reuse never")
	r.line("server %s unix@%s.sock %s", HandOverServer, name, serverOptions)
}
