package history

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxPullDelay is the longest interval between two rounds of pulls.
const maxPullDelay = time.Minute

// Peer is another live server.
type Peer struct {
	ID, Name string
	Leader   bool
	Conn     grpc.ClientConnInterface
}

// A replica keeps this server's copy of one kind of past records up to date, by pulling from the other servers.
type replica struct {
	// name names the records in logs and health problems.
	name string
	// pull merges a peer's records into the copy. It must be idempotent.
	pull func(context.Context, Peer) error
	// due reports whether a peer that has answered before is asked again.
	due func(Peer, progress) bool
	// behind signals that the copy may lack records that any peer has.
	behind <-chan struct{}
	// check returns the problems of the copy's file.
	check func(now time.Time) []*berthv1.HealthProblem

	stalled atomic.Pointer[berthv1.HealthProblem] // set by run
}

// progress describes the pulls from one peer.
type progress struct {
	answers    int
	lastAnswer time.Time
	// failingSince is zero unless the last pull failed.
	failingSince time.Time
}

// run pulls in rounds until ctx is cancelled. Every peer is asked again after an election, after its own
// absence, and when the copy falls behind.
func (r *replica) run(ctx context.Context, livePeers func() []Peer, log *slog.Logger) {
	pause, known, leader := delay.Doubling(time.Second, maxPullDelay), map[string]progress{}, ""
	for ctx.Err() == nil {
		peers := livePeers()
		if current := leaderOf(peers); current != leader {
			leader = current
			clear(known)
		}
		maps.DeleteFunc(known, func(id string, _ progress) bool {
			return !slices.ContainsFunc(peers, func(p Peer) bool { return p.ID == id })
		})
		r.round(ctx, peers, known, log)
		select {
		case <-ctx.Done():
		case <-time.After(pause.NextBackOff()):
		case <-r.behind:
			pause.Reset()
			clear(known)
		}
	}
}

// leaderOf returns the ID of the peer that leads, or "".
func leaderOf(peers []Peer) string {
	for _, p := range peers {
		if p.Leader {
			return p.ID
		}
	}
	return ""
}

// round pulls from the peers that are due, and updates their progress. A failed pull stays due.
func (r *replica) round(ctx context.Context, peers []Peer, known map[string]progress, log *slog.Logger) {
	var stalled *berthv1.HealthProblem
	for _, peer := range peers {
		p := known[peer.ID]
		if p.answers > 0 && !r.due(peer, p) {
			continue
		}
		err := r.pull(ctx, peer)
		if err == nil {
			known[peer.ID] = progress{answers: p.answers + 1, lastAnswer: time.Now()}
			continue
		}
		log.Debug("cannot copy the "+r.name, "from", peer.Name, "error", err)
		if p.failingSince.IsZero() {
			p.failingSince = time.Now()
			known[peer.ID] = p
		}
		if time.Since(p.failingSince) > copyGrace {
			stalled = &berthv1.HealthProblem{
				Check: "history-copy", Summary: fmt.Sprintf("cannot copy the %s from server %s", r.name, peer.Name), Cause: err.Error(),
				NextStep: "check the data directories of both servers, and the network between them",
			}
		}
	}
	r.stalled.Store(stalled)
}

// problems returns those of the copy's file, or else that of a pull that keeps failing. Their summaries continue
// a sentence about the server.
func (r *replica) problems(now time.Time) []*berthv1.HealthProblem {
	all := r.check(now)
	if stalled := r.stalled.Load(); len(all) == 0 && stalled != nil {
		all = append(all, stalled)
	}
	return all
}
