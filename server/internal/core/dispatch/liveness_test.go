package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A leader that was frozen, for example in a paused VM, could not receive heartbeats meanwhile.
func TestFrozenLeaderGrantsGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		w.dial("s2", testNode("n1")).assignments()
		const ttl, grace = 4500 * time.Millisecond, 6 * time.Second
		start := time.Now()
		now := start.Add(14 * time.Second)
		l := newLiveness()
		l.touch("s2", start, "n1")
		lateAt := func(at, listening time.Time) bool {
			return len(l.expired(w.store.View(), at, ttl, listening, Timing{Grace: grace})) > 0
		}
		if listening := listeningSince(start, now.Add(-time.Second), now, ttl); !lateAt(now, listening) {
			t.Error("a node that was silent for 14 s has not expired")
		}
		listening := listeningSince(start, start, now, ttl)
		if lateAt(now, listening) {
			t.Error("a node expired while the leader was frozen")
		}
		if !lateAt(now.Add(grace+ttl+1), listening) {
			t.Error("a node without heartbeats since the freeze never expires")
		}
	})
}

// No node can be late until the oldest heartbeat expires. That expiry is detected immediately.
func TestNoneExpiredUntilOldestHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		w.dial("s2", testNode("n1")).assignments()
		w.dial("s2", testNode("n2")).assignments()
		const ttl = 4500 * time.Millisecond
		start := time.Now()
		l := newLiveness()
		if l.noneExpired(start, ttl) {
			t.Error("noneExpired is true before the first scan")
		}
		l.touch("s2", start.Add(-time.Second), "n1")
		l.touch("s2", start, "n2")
		if late := l.expired(w.store.View(), start, ttl, start.Add(-time.Minute), Timing{}); len(late) > 0 {
			t.Errorf("expired: %v", late)
		}
		l.touch("s2", start.Add(time.Second), "n2")
		if last := start.Add(-time.Second + ttl); !l.noneExpired(last, ttl) || l.noneExpired(last.Add(1), ttl) {
			t.Error("noneExpired is false before n1 can expire")
		}
		if late := l.expired(w.store.View(), start.Add(ttl), ttl, start.Add(-time.Minute), Timing{}); len(late) != 1 || l.noneExpired(start.Add(ttl), ttl) {
			t.Errorf("expired: %v; or noneExpired is true although n1 has expired", late)
		}
	})
}

// Agents that joined a small cluster receive a longer heartbeat interval as it grows.
func TestHeartbeatsSlowDownAsTheClusterGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, servers := newWorld(t)
		c := w.dial("s1", testNode("n1"))
		c.assignments()
		beat := &berthv1.AgentMessage{Body: &berthv1.AgentMessage_Heartbeat{Heartbeat: &berthv1.Heartbeat{}}}
		servers["s1"].period.Store(int64(20 * time.Second))
		c.send(beat)
		if m := c.recv(); m.GetHeartbeat() == nil {
			t.Errorf("heartbeat response = %v", m)
		}
		if m := c.recv(); m.GetWelcome().GetHeartbeatPeriod().AsDuration() != 20*time.Second {
			t.Errorf("want the new interval, got %v", m)
		}
	})
}
