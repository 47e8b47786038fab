package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A leader that was frozen, for example in a paused VM, could not receive heartbeats meanwhile.
func TestWhoStoodStillGivesTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		w.dial("s2", testNode("n1")).assignments()
		const ttl, grace = 4500 * time.Millisecond, 6 * time.Second
		start := time.Now()
		now := start.Add(14 * time.Second)
		l := newLiveness()
		l.touch("s2", start, "n1")
		lateAt := func(at, listening time.Time) bool {
			return len(l.expired(w.store.View(), at, ttl, listening, grace)) > 0
		}
		if listening := listeningSince(start, now.Add(-time.Second), now, ttl); !lateAt(now, listening) {
			t.Error("a node that was silent for 14 s is not late")
		}
		listening := listeningSince(start, start, now, ttl)
		if lateAt(now, listening) {
			t.Error("a node is late that nobody could hear")
		}
		if !lateAt(now.Add(grace+ttl+1), listening) {
			t.Error("a node is never late that was not heard since")
		}
	})
}

// No node can be late until the oldest heartbeat expires. That expiry is detected immediately.
func TestQuietUntilSomebodyCanBeLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		w.dial("s2", testNode("n1")).assignments()
		w.dial("s2", testNode("n2")).assignments()
		const ttl = 4500 * time.Millisecond
		start := time.Now()
		l := newLiveness()
		if l.noneExpired(start, ttl) {
			t.Error("it is quiet before anybody looked")
		}
		l.touch("s2", start.Add(-time.Second), "n1")
		l.touch("s2", start, "n2")
		if late := l.expired(w.store.View(), start, ttl, start.Add(-time.Minute), 0); len(late) > 0 {
			t.Errorf("%v are late", late)
		}
		l.touch("s2", start.Add(time.Second), "n2")
		if last := start.Add(-time.Second + ttl); !l.noneExpired(last, ttl) || l.noneExpired(last.Add(1), ttl) {
			t.Error("it is not quiet until n1 can be late")
		}
		if late := l.expired(w.store.View(), start.Add(ttl), ttl, start.Add(-time.Minute), 0); len(late) != 1 || l.noneExpired(start.Add(ttl), ttl) {
			t.Errorf("%v are late, or it is quiet while n1 is", late)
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
			t.Errorf("the answer to a heartbeat is %v", m)
		}
		if m := c.recv(); m.GetWelcome().GetHeartbeatPeriod().AsDuration() != 20*time.Second {
			t.Errorf("and not the new period, but %v", m)
		}
	})
}
