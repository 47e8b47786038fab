package gateway

import (
	"net/http"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/berthd/berth/problem"
)

// SourceKey is the gRPC metadata key for the address of the HTTP client.
const SourceKey = "x-forwarded-for"

// Browsers cannot set headers on a WebSocket, so they offer the token as a second subprotocol.
const (
	webSocketProtocol = "berth"
	bearerProtocol    = "berth.bearer."
)

// CallerMetadata returns the token and the address of an HTTP client.
func CallerMetadata(r *http.Request) metadata.MD {
	md := metadata.Pairs(SourceKey, r.RemoteAddr)
	if header := authorizationOf(r); header != "" {
		md.Set("authorization", header)
	}
	return md
}

func authorizationOf(r *http.Request) string {
	for protocol := range strings.SplitSeq(strings.Join(r.Header.Values("Sec-WebSocket-Protocol"), ","), ",") {
		if secret, ok := strings.CutPrefix(strings.TrimSpace(protocol), bearerProtocol); ok {
			return "Bearer " + secret
		}
	}
	return r.Header.Get("Authorization")
}

// requirePrintableToken refuses credentials that gRPC metadata cannot carry.
func requirePrintableToken(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.ContainsFunc(authorizationOf(r), func(c rune) bool { return c < ' ' || c > '~' }) {
			WriteProblem(w, problem.New(problem.Unauthenticated, "", "malformed token: it has characters that are not printable ASCII"))
			return
		}
		next.ServeHTTP(w, r)
	})
}
