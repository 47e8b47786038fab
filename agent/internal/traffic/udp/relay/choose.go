package relay

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"net/netip"
	"slices"
	"time"
)

// ejectFor is how long an unreachable server gets no new flows.
const ejectFor = 10 * time.Second

// server is the state of a Server.
type server struct {
	ServerReport
	// weight is 0 once the server has been removed.
	weight, flows int
	// credit is the state of the weighted round robin.
	credit       int
	ejectedUntil time.Time
}

// eject counts a flow that found the server unreachable.
func (s *server) eject() {
	s.Failed++
	s.ejectedUntil = time.Now().Add(ejectFor)
}

// choose returns the server for a new flow, or nil. If all servers are ejected, all are used.
func choose(servers []*server, balance string, client netip.Addr, now time.Time) (best *server) {
	working := func(s *server) bool { return s.weight > 0 && !now.Before(s.ejectedUntil) }
	anyWorking, total, highest := slices.ContainsFunc(servers, working), 0, 0.0
	for _, s := range servers {
		if s.weight == 0 || anyWorking && !working(s) {
			continue
		}
		var score float64
		switch balance {
		case "hash":
			score = float64(s.weight) / -math.Log(affinity(client, s.Address))
		case "least-connections":
			score = float64(s.weight) / float64(s.flows+1)
		default:
			s.credit, total = s.credit+s.weight, total+s.weight
			score = float64(s.credit)
		}
		if best == nil || score > highest {
			best, highest = s, score
		}
	}
	if best != nil {
		best.credit -= total
	}
	return best
}

// affinity returns the rendezvous hash of a pair, between 0 and 1. It is the same on all replicas.
func affinity(client netip.Addr, server netip.AddrPort) float64 {
	var key [64]byte
	b, _ := client.AppendBinary(key[:0])
	b, _ = server.AppendBinary(b)
	sum := sha256.Sum256(b)
	return (float64(binary.BigEndian.Uint32(sum[:])) + 0.5) / (1 << 32)
}
