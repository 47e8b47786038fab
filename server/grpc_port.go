package server

import (
	"net"
	"net/http"
)

// grpcPortHeader lets the CLI find the gRPC API when it is given a server's HTTP URL.
const grpcPortHeader = "Berth-Grpc-Port"

// announceGRPCPort adds the advertised gRPC port to the responses for /v1/version.
func (s *Server) announceGRPCPort(next http.Handler) http.Handler {
	_, port, err := net.SplitHostPort(s.cfg.Consensus.GRPCAddress)
	if err != nil {
		_, port, _ = net.SplitHostPort(s.cfg.GRPCListener.Addr().String())
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/version" {
			w.Header().Set(grpcPortHeader, port)
		}
		next.ServeHTTP(w, r)
	})
}
