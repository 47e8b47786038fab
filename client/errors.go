package client

import (
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fromServer reports whether err came from a server rather than from the gRPC transport.
func fromServer(err error) bool {
	s, ok := status.FromError(err)
	if !ok {
		return false
	}
	for _, d := range s.Details() {
		if _, ok := d.(*berthv1.Problem); ok {
			return true
		}
	}
	return false
}

// convertError converts a call's error to a *problem.Error. Server errors are unchanged; gRPC's
// connection errors are replaced by messages with a remedy.
func convertError(err error, addresses []string, encrypted bool) error {
	p := problem.From(err)
	s, ok := status.FromError(err)
	if !ok || fromServer(err) || s.Code() != codes.Unavailable {
		return p
	}
	servers := strings.Join(addresses, ", ")
	text := s.Message()
	has := func(parts ...string) bool {
		for _, part := range parts {
			if strings.Contains(text, part) {
				return true
			}
		}
		return false
	}
	unreachable := func(reason, remedy string, args ...any) error {
		e := problem.New(problem.Unavailable, servers, "%s", reason).WithRemedy(remedy, args...)
		return e
	}
	switch {
	case has("looked like an HTTP/1.1 header", "HTTP/1"):
		return unreachable("the address belongs to an HTTP server, but this client uses gRPC",
			"set -addr or BERTH_ADDR to the server's gRPC address (default port %s)", defaultPort)
	case has("first record does not look like a TLS handshake"):
		return unreachable("the client is configured for TLS, but the server does not use it",
			"remove -ca-cert, -client-cert and -client-key, and unset BERTH_CACERT, BERTH_CLIENT_CERT and BERTH_CLIENT_KEY")
	case has("x509:", "authentication handshake failed"):
		return unreachable("TLS handshake failed: "+unwrapMessage(text),
			"check BERTH_CACERT and BERTH_TLS_SERVER_NAME")
	case has("connection refused"):
		return unreachable("no server is listening (connection refused)",
			"start a server (`berth agent -dev` to try Berth), or set -addr or BERTH_ADDR")
	case has("no such host", "Temporary failure in name resolution", "server misbehaving"):
		return unreachable("no such host", "check -addr or BERTH_ADDR")
	case has("server preface", "EOF", "connection reset") && !encrypted:
		return unreachable("the server closed the connection without responding: it may be shutting down or require TLS ("+unwrapMessage(text)+")",
			"if the cluster uses TLS, set -ca-cert or BERTH_CACERT")
	}
	return unreachable("no server can be reached: "+unwrapMessage(text), "check -addr or BERTH_ADDR, and the network connection")
}

// unwrapMessage strips gRPC's wrapping from an error message.
func unwrapMessage(text string) string {
	if i := strings.LastIndex(text, "desc = "); i >= 0 {
		text = strings.Trim(text[i+len("desc = "):], `"`)
	}
	return strings.TrimPrefix(text, "transport: ")
}
