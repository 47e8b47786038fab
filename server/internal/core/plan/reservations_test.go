package plan

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (c *cluster) quota(namespace string, q *berthv1.Quota) {
	c.t.Helper()
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NamespaceSet{NamespaceSet: &berthv1.Namespace{Name: namespace, Quota: q}}})
}

// The start and the end of a reservation trigger placement without any state change.
func TestReservationStartAndEnd(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 2000, 4000)
		now := time.Now()
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ReservationSet{ReservationSet: &berthv1.Reservation{Name: "night", NodeIds: []string{nodeID("n1")},
			Jobs: []string{"default/own"}, StartTime: timestamppb.New(now.Add(time.Hour)), EndTime: timestamppb.New(now.Add(2 * time.Hour))}}})
		c.register(newJob("early", 1, 1000))
		c.register(newJob("own", 1, 1000, func(j *berthv1.Job) { j.Reservation = "night" }))
		c.settle(time.Second)
		c.wantRunning("early", 1)
		c.wantRunning("own", 0) // not active yet
		c.wantQueue("own:capacity")
		if detail := c.queue().GetJobs()[0].GetDetail(); detail != "waiting for reservation night, which begins at 2000-01-01T01:00:00Z" {
			t.Errorf("the queue reports %q", detail)
		}
		pass(59 * time.Minute)
		if n := len(c.allocs("own")); n != 0 {
			t.Fatalf("placed before the reservation started:\n%s", c.describe("own"))
		}
		pass(2 * time.Minute)
		if n := len(c.allocs("own")); n != 1 {
			t.Fatal("nothing placed after the reservation started")
		}
		c.settle(time.Second)
		c.wantRunning("own", 1)
		c.wantRunning("early", 1) // running allocations are unaffected
		c.stop("own", false)
		c.settle(time.Second)
		c.register(newJob("late", 1, 1000))
		c.settle(time.Second)
		c.wantRunning("late", 0)
		pass(58 * time.Minute)
		if n := len(c.allocs("late")); n != 0 {
			t.Fatalf("placed on a node that is reserved:\n%s", c.describe("late"))
		}
		pass(2 * time.Minute)
		c.settle(time.Second)
		c.wantRunning("late", 1)
	})
}

// A new leader restores the reservation timer, and deleting a reservation frees its nodes.
func TestReservationSurvivesLeaderChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		stop := c.lead()
		defer func() { stop() }()
		c.node("n1", 3000, 4000)
		reserve := func(name string) {
			c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ReservationSet{ReservationSet: &berthv1.Reservation{Name: name, NodeIds: []string{nodeID("n1")},
				Jobs: []string{"default/own"}, EndTime: timestamppb.New(time.Now().Add(time.Hour))}}})
		}
		reserve("one")
		c.register(newJob("web", 1, 1000))
		c.settle(time.Second)
		c.wantRunning("web", 0)
		stop()
		stop = c.lead()
		pass(61 * time.Minute)
		c.settle(time.Second)
		c.wantRunning("web", 1)
		reserve("two")
		c.register(newJob("next", 1, 1000))
		c.settle(time.Second)
		c.wantRunning("next", 0)
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ReservationDeleted{ReservationDeleted: &berthv1.ReservationDeleted{Name: "two"}}})
		c.settle(time.Second)
		c.wantRunning("next", 1)
	})
}

// A job blocked by its quota is evaluated only when its namespace's usage falls or its quota
// changes.
func TestQuotaChangeWakesBlockedJobs(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 8000, 8000)
		c.quota("default", &berthv1.Quota{CpuMilli: 2000})
		c.quota("other", &berthv1.Quota{CpuMilli: 1000})
		c.register(newJob("first", 2, 1000, priority(20)))
		c.settle(time.Second)
		c.register(newJob("second", 3, 1000, priority(20)))
		c.settle(time.Second)
		c.wantRunning("first", 2)
		c.wantRunning("second", 0)
		evaluations := c.loop.Stats().Looks
		c.quota("other", &berthv1.Quota{CpuMilli: 9000})
		c.node("n2", 8000, 8000)
		c.settle(time.Second)
		if n := c.loop.Stats().Looks; n != evaluations {
			t.Errorf("%d evaluations after a change in another namespace", n-evaluations)
		}
		c.stop("first", false)
		c.settle(time.Second)
		c.wantRunning("second", 2)
		c.quota("default", &berthv1.Quota{CpuMilli: 3000})
		c.settle(time.Second)
		c.wantRunning("second", 3)
		c.register(newJob("third", 1, 1000, priority(20)))
		c.settle(time.Second)
		c.wantRunning("third", 0)
		c.quota("default", nil)
		c.settle(time.Second)
		c.wantRunning("third", 1)
		if c.loop.Stats().Refused != 0 {
			t.Error("the FSM refused a placement")
		}
	})
}
