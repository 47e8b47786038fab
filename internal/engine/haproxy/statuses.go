package haproxy

import (
	"context"
	_ "embed" // for trailers.lua
	"slices"
	"strings"
)

//go:embed trailers.lua
var trailerScript []byte

const (
	// statusTable counts the statuses that HAProxy's statistics do not distinguish. The key of failed gRPC calls is the
	// server's name, and that of refusals has refusedSuffix.
	statusTable   = "statuses"
	refusedSuffix = "/refused"
	// grpcServerErrors are the statuses that correspond to HTTP's 5xx: UNKNOWN, DEADLINE_EXCEEDED,
	// UNIMPLEMENTED, INTERNAL, UNAVAILABLE and DATA_LOSS.
	grpcServerErrors = "2 4 12 13 14 15"
	grpcExhausted    = "8"
)

func (r *renderer) statusTable() {
	r.section("backend %s", statusTable)
	r.line("stick-table type string len 64 size 20k expire 1h store gpc0")
}

// countStatuses counts the refusals of an HTTP backend's servers, and their failed gRPC calls.
func (r *renderer) countStatuses(http2 bool) {
	refused := "{ status 429 503 }"
	if http2 {
		refused += " || { res.hdr(grpc-status) -m str " + grpcExhausted + " }"
	}
	r.line("http-response track-sc2 srv_name,concat(%s) table %s if %s", refusedSuffix, statusTable, refused)
	r.line("http-response sc-inc-gpc0(2) if %s", refused)
	if !http2 {
		return
	}
	r.line("http-response track-sc2 srv_name table %s if { status 200 }", statusTable) // unless the rule above tracks
	r.line("http-response sc-inc-gpc0(2) if { res.hdr(grpc-status) -m str %s }", grpcServerErrors)
	r.line("filter lua.grpc_trailers %s", grpcServerErrors)
}

// Status names a counter of a server's responses.
type Status struct {
	// Server is a Server.Name.
	Server string
	// Refused selects the refusals for lack of capacity instead of the failed gRPC calls.
	Refused bool
}

// Statuses returns a worker's counters. backends are those of its configuration. A count restarts after an hour
// without such responses.
func (c Client) Statuses(ctx context.Context, pid int, backends []Backend) (map[Status]uint64, error) {
	all := map[Status]uint64{}
	if !slices.ContainsFunc(backends, func(b Backend) bool { return b.HTTP }) {
		return all, nil
	}
	counts, err := c.counters(ctx, pid, statusTable)
	for key, n := range counts {
		server, refused := strings.CutSuffix(key, refusedSuffix)
		all[Status{server, refused}] = n
	}
	return all, err
}
