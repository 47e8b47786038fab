package dispatch

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestNodeDoesNotExpireDuringItsRegistration(t *testing.T) {
	l, store, now := newLiveness(), state.New(), time.Now()
	expired := func() int { return len(l.expired(store.View(), now, time.Second, now.Add(-time.Hour), Timing{})) }
	done := l.register("n")
	store.Update(1, now, func(tx *state.Tx) { tx.PutNode(&berthv1.Node{Id: "n", Status: berthv1.Node_ready}) })
	if expired() != 0 {
		t.Error("the node expired before its registration returned")
	}
	if done(); l.noneExpired(now, time.Second) || expired() != 1 {
		t.Error("a node without any heartbeat does not expire")
	}
}

func TestSweepKeepsHeartbeatsThatAreNewerThanItsView(t *testing.T) {
	l, now := newLiveness(), time.Now()
	l.touch("s1", now.Add(-time.Second), "deleted")
	l.touch("s1", now.Add(time.Millisecond), "new")
	l.expired(state.New().View(), now, time.Minute, now.Add(-time.Hour), Timing{})
	for node, want := range map[string]bool{"deleted": false, "new": true} {
		if _, kept := l.get(node); kept != want {
			t.Errorf("the heartbeat of the %s node was kept: %t", node, kept)
		}
	}
}
