package history

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
	"github.com/berthd/berth/server/internal/history/journal"
)

// emptyPeer is a server that has no records.
type emptyPeer struct {
	grpc.ClientConnInterface
	calls         atomic.Int32
	away, failing atomic.Bool
}

func (p *emptyPeer) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	if p.calls.Add(1); p.failing.Load() {
		return errors.New("unavailable")
	}
	return nil
}

// The history of an upgraded cluster starts after revision 1 on every server.
func TestCopyingEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, peer := slog.New(slog.DiscardHandler), &emptyPeer{}
		j := journal.Open(journal.Config{Path: filepath.Join(t.TempDir(), "history.db"), Log: log})
		defer j.Close()
		record := func(revision uint64) {
			j.Append(journal.Entry{Span: journal.Span{First: revision, Last: revision, FirstTime: 1, LastTime: 1}})
			if err := j.Sync(); err != nil {
				t.Fatal(err)
			}
		}
		record(100)
		s := New(&feature.Host{Backend: &rpc.Backend{Store: state.New(), Log: log}}, Config{Journal: j, Peers: func() []Peer {
			if peer.away.Load() {
				return nil
			}
			return []Peer{{ID: "2", Name: "s2", Conn: peer}}
		}})
		go s.Run(t.Context())
		expectAsked := func(when string, want bool) {
			t.Helper()
			peer.calls.Store(0)
			if time.Sleep(2 * time.Hour); peer.calls.Load() > 0 != want {
				t.Errorf("%s: %d calls", when, peer.calls.Load())
			}
		}
		expectAsked("after the upgrade", true)
		expectAsked("later", false)
		peer.away.Store(true)
		expectAsked("while the peer is away", false)
		peer.failing.Store(true)
		peer.away.Store(false)
		expectAsked("after its return", true)
		expectAsked("while it fails", true)
		expectProblems(t, s, "cannot copy the history from server s2")
		peer.failing.Store(false)
		expectAsked("when it answers again", true)
		expectProblems(t, s)
		expectAsked("once it has answered", false)
		time.AfterFunc(time.Minute, func() { record(200) })
		expectAsked("after a new gap", true)
	})
}

func expectProblems(t *testing.T, s *Service, want ...string) {
	t.Helper()
	resp, err := s.CheckHistory(t.Context(), nil)
	var got []string
	for _, p := range resp.GetProblems() {
		got = append(got, p.GetSummary())
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("problems: %q, %v; want %q", got, err, want)
	}
}

// A server without a journal still replicates its measurements.
func TestUsageFollowsTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, store, a, b := slog.New(slog.DiscardHandler), telemetry.New(), &emptyPeer{}, &emptyPeer{}
		var bLeads atomic.Bool
		s := New(&feature.Host{Backend: &rpc.Backend{Store: state.New(), Log: log}, Telemetry: store}, Config{Peers: func() []Peer {
			return []Peer{{ID: "a", Name: "a", Leader: !bLeads.Load(), Conn: a}, {ID: "b", Name: "b", Leader: bLeads.Load(), Conn: b}}
		}})
		go store.Run(t.Context(), telemetry.Config{ClusterID: func() string { return "c" }, Log: log})
		go s.Run(t.Context())
		expectPulls := func(when string, period time.Duration, fromA, fromB int32) {
			t.Helper()
			a.calls.Store(0)
			b.calls.Store(0)
			if time.Sleep(period); a.calls.Load() != fromA || b.calls.Load() != fromB {
				t.Errorf("%s: %d and %d pulls, want %d and %d", when, a.calls.Load(), b.calls.Load(), fromA, fromB)
			}
		}
		time.Sleep(10*time.Minute + time.Second/2)
		expectPulls("under one leader", 2*time.Hour, 120, 2)
		bLeads.Store(true)
		expectPulls("after an election", 5*time.Minute, 1, 5)
		b.failing.Store(true)
		expectPulls("while the leader fails", 5*time.Minute, 0, 5)
		expectProblems(t, s)
		time.Sleep(copyGrace)
		expectProblems(t, s, "cannot copy the usage history from server b")
		b.failing.Store(false)
		time.Sleep(maxPullDelay)
		expectProblems(t, s)
	})
}
