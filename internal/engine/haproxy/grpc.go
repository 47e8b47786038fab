package haproxy

import (
	"context"
	"slices"
)

const (
	// grpcErrors is the table that counts failed gRPC calls by server name.
	grpcErrors = "grpc_errors"
	// grpcServerErrors are the statuses that correspond to HTTP's 5xx: UNKNOWN, DEADLINE_EXCEEDED,
	// UNIMPLEMENTED, INTERNAL, UNAVAILABLE and DATA_LOSS.
	grpcServerErrors = "2 4 12 13 14 15"
)

func (r *renderer) grpcErrorTable() {
	if r.http2 {
		r.section("backend %s", grpcErrors)
		r.line("stick-table type string len 64 size 10k expire 1h store gpc0")
	}
}

// countGRPCErrors counts the calls that fail before their first response message, whose status is in the
// headers. HAProxy's rules cannot read trailers.
func (r *renderer) countGRPCErrors() {
	const failed = "{ res.hdr(grpc-status) -m str " + grpcServerErrors + " } { status 200 }"
	r.line("http-response track-sc2 srv_name table %s if %s", grpcErrors, failed)
	r.line("http-response sc-inc-gpc0(2) if %s", failed)
}

// GRPCErrors counts a worker's failed gRPC calls by Server.Name. backends are those of its configuration. A count
// restarts after an hour without such calls.
func (c Client) GRPCErrors(ctx context.Context, pid int, backends []Backend) (map[string]uint64, error) {
	if !slices.ContainsFunc(backends, Backend.isHTTP2) {
		return map[string]uint64{}, nil
	}
	return c.counters(ctx, pid, grpcErrors)
}
