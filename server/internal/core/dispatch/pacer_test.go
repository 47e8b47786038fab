package dispatch

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestPacer(t *testing.T) {
	for _, c := range []struct {
		name       string
		sessions   int
		idle       time.Duration // since the last wake-up
		continuous bool          // updates keep arriving
		last       time.Duration // when the last session is woken, to within a tick
	}{
		{"a single update is sent immediately", 5000, time.Second, true, 0},
		{"a burst is sent at the pace rate", paceRate / 2, 0, true, time.Second / 2},
		{"a large backlog is bounded by the maximum delay", 50_000, 0, true, paceMaxDelay},
		{"all sessions are woken once updates stop", 50_000, 0, false, paceIdle},
	} {
		t.Run(c.name, func(t *testing.T) {
			began := time.Unix(1e9, 0)
			p, now := pacer{lastUpdate: began, filled: began.Add(-c.idle)}, began
			var all []*session
			for range c.sessions {
				all = append(all, &session{wake: make(chan struct{}, 1)})
			}
			p.waiting = append(p.waiting, all...)
			for pause := p.wake(now); pause > 0; pause = p.wake(now) {
				if len(all[len(all)-1].wake) == 1 {
					t.Fatal("the last session was woken before earlier ones")
				}
				if now = now.Add(pause); c.continuous {
					p.lastUpdate = now
				}
			}
			if took := now.Sub(began); took < c.last || took >= c.last+paceTick {
				t.Errorf("the last was woken after %v, not %v", took, c.last)
			}
			for i, s := range all {
				if len(s.wake) == 0 {
					t.Fatalf("session %d was never woken", i)
				}
			}
		})
	}
}

// The plan loop adds a small job to the current entry, between slices of large jobs.
func TestSmallJobInALargeEntryDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		d := New(Config{Store: w.store, Logger: slog.New(slog.DiscardHandler)})
		for _, node := range []string{"n0", "n1"} {
			w.dial("s1", testNode(node)).assignments()
			d.attach(&session{nodeID: node, wake: make(chan struct{}, 1)})
		}
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: &berthv1.Job{Name: "small", Namespace: "default", Version: 1}}}
		})
		p := &berthv1.Plan{}
		for i := range 129 {
			p.Placements = append(p.Placements, &berthv1.Alloc{Id: allocID(i), Namespace: "default", Job: "web", JobVersion: 1,
				NodeId: "n0", Assignment: &berthv1.Assignment{DiskMib: 1}})
		}
		p.Placements[64].Job, p.Placements[64].NodeId = "small", "n1"
		w.propose(func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_Plan{Plan: p} })

		var all []allocUpdate
		var pace pacer
		w.store.EachChange(0, feedBatch, func(c *state.Change) { all = appendUpdate(all, c) })
		d.notify(all, &pace, &batchLimiter{limit: 100, period: time.Second})
		if large, small := len(d.session("n0").wake), len(d.session("n1").wake); large != 0 || small != 1 || !slices.Contains(pace.waiting, d.session("n0")) {
			t.Errorf("woken: %d for the large job, %d for the small one; %d wait", large, small, len(pace.waiting))
		}
	})
}

// Agents answer every delta with a report. If its acknowledgement carried the next delta, pacing
// would have no effect.
func TestAckDoesNotReleaseUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, servers := newWorld(t)
		w.dial("s1", testNode("n0")).assignments()
		w.place("n0", 1)
		rows, revision := w.store.OnNode("n0")
		s := &session{nodeID: "n0", server: servers["s1"]}
		s.mark(allocUpdate{row: rows[0], revision: revision})
		s.enqueue(&berthv1.ServerMessage{})
		if out, delta := s.takeDue(t.Context()); len(out) != 1 || delta != nil {
			t.Fatalf("before the updates are released: %d messages, a delta: %t", len(out), delta != nil)
		}
		s.release()
		if _, delta := s.takeDue(t.Context()); delta == nil {
			t.Error("released updates were not sent")
		}
	})
}

func TestSmallJobBypassesEncodeQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, servers := newWorld(t)
		c, d := w.dial("s1", testNode("n0")), servers["s1"]
		c.assignments()
		for i := range 20 { // with free slots, the sender picks either path at random
			w.place("n0", 100+i)
			if c.assignments(); len(d.session("n0").urgent) > 0 {
				t.Fatal("a small job's bypass was left for the next update")
			}
		}
		for range cap(d.encodeSlots) { // other sessions hold every slot
			d.encodeSlots <- struct{}{}
		}
		var large []int
		for i := range 2 * maxUnbatchedChanges {
			large = append(large, i)
		}
		w.place("n0", large...)
		if synctest.Wait(); !d.session("n0").hasUpdates() {
			t.Fatal("a large job did not wait for an encode slot")
		}
		w.place("n0", len(large))
		if synctest.Wait(); d.session("n0").hasUpdates() {
			t.Fatal("a small job waited for an encode slot")
		}
		if got := len(c.assignments().GetAllocs()); got != len(large)+1 {
			t.Errorf("the agent has %d allocations of %d", got, len(large)+1)
		}
	})
}
