package consensus

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// flaky is a transport whose peer can be made unreachable.
type flaky struct {
	raft.Transport
	unreachable atomic.Bool
	sent        atomic.Int32 // messages sent
}

func (f *flaky) AppendEntries(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
	f.sent.Add(1)
	if f.unreachable.Load() {
		return errors.New("connection refused")
	}
	return nil
}

// A long-unreachable server receives its entries as soon as it answers a heartbeat, because
// hashicorp/raft sees no failure that would make it back off.
func TestEntriesWaitForUnreachablePeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		other := &flaky{}
		other.unreachable.Store(true)
		w := newTrackingTransport(other, time.Second, time.Second, func(_ raft.ServerID, at raft.ServerAddress) raft.ServerAddress { return at })
		send := func(req *raft.AppendEntriesRequest) error {
			return w.AppendEntries("b", "b", req, &raft.AppendEntriesResponse{})
		}
		var failed error
		got := time.Duration(0)
		began := time.Now()
		go func() {
			failed = send(&raft.AppendEntriesRequest{PrevLogEntry: 7})
			got = time.Since(began)
		}()
		time.Sleep(8 * time.Second)
		if err := send(&raft.AppendEntriesRequest{}); err == nil || got != 0 {
			t.Errorf("heartbeat to an unreachable peer: %v; the entries finished after %v", err, got)
		}
		other.unreachable.Store(false)
		if err := send(&raft.AppendEntriesRequest{}); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if failed != nil || got != 8*time.Second || other.sent.Load() != 4 {
			t.Errorf("entries that waited: %v after %v, %d messages", failed, got, other.sent.Load())
		}
		other.unreachable.Store(true) // the peer has just responded, so the send fails instead of waiting
		if err := send(&raft.AppendEntriesRequest{PrevLogEntry: 7}); err == nil || other.sent.Load() != 5 {
			t.Errorf("entries that fail while heartbeats succeed: %v, %d messages", err, other.sent.Load())
		}
	})
}

// hashicorp/raft stops the heartbeats to a removed server only when its entries are no longer waiting.
func TestEntriesStopWaitingForRemovedPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		other := &flaky{}
		other.unreachable.Store(true)
		w := newTrackingTransport(other, time.Second, time.Second, func(_ raft.ServerID, at raft.ServerAddress) raft.ServerAddress { return at })
		removal := time.Now().Add(5 * time.Second)
		w.replicatesTo = func(raft.ServerID) bool { return time.Now().Before(removal) }
		for range 2 {
			err := w.AppendEntries("b", "b", &raft.AppendEntriesRequest{PrevLogEntry: 7}, &raft.AppendEntriesResponse{})
			if late := time.Since(removal); err == nil || late != 0 {
				t.Errorf("%v after the removal: %v", late, err)
			}
		}
	})
}
