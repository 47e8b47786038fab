package history

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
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
		s := New(&feature.Host{Backend: &rpc.Backend{Store: state.New(), Log: log}}, Config{Journal: j, Peers: func() map[string]grpc.ClientConnInterface {
			if peer.away.Load() {
				return nil
			}
			return map[string]grpc.ClientConnInterface{"s2": peer}
		}})
		go s.fillGaps(t.Context())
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
		peer.failing.Store(false)
		expectAsked("when it answers again", true)
		expectAsked("once it has answered", false)
		time.AfterFunc(time.Minute, func() { record(200) })
		expectAsked("after a new gap", true)
	})
}
