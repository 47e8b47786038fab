package plan

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func onHold(j *berthv1.Job) { j.Held = true }

func TestHeldJobHoldsNothing(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 2000, 4000)
		c.register(newJob("first", 1, 1000, runsFor(time.Hour)))
		c.runBatch(time.Second)
		c.register(newJob("large", 2, 1000, runsFor(time.Second), asGang))
		c.runBatch(time.Second)
		c.register(newJob("small", 1, 1000, runsFor(2*time.Second)))
		c.runBatch(time.Second)
		c.wantQueue("large:holding small:behind")

		c.register(newJob("large", 2, 1000, runsFor(time.Second), asGang, onHold, priority(90)))
		c.runBatch(time.Second)
		c.wantQueue("large:held")
		c.wantRunning("small", 1)
		c.stop("first", false)
		c.runBatch(5 * time.Second)
		c.wantQueue("large:held")

		c.register(newJob("large", 2, 1000, runsFor(time.Second), asGang))
		c.runBatch(500 * time.Millisecond)
		c.wantRunning("large", 2)
	})
}

func TestHoldKeepsRunningAndFinishedInstances(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		array := func(modify ...func(*berthv1.Job)) {
			c.register(newJob("array", 3, 1000, append(modify, runsFor(3*time.Second))...))
		}
		array()
		c.runBatch(4 * time.Second)
		array(onHold)
		c.runBatch(time.Second)
		c.wantRunning("array", 1)
		c.runBatch(10 * time.Second)
		if c.wantQueue("array:held"); len(c.allocs("array")) != 2 || c.job("array").GetStatus() == berthv1.Job_dead {
			t.Fatalf("while held:\n%s", c.describe("array"))
		}
		array()
		if c.runBatch(10 * time.Second); len(c.allocs("array")) != 3 || c.job("array").GetStatusReason() != berthv1.JobStatusComplete {
			t.Errorf("after the release:\n%s", c.describe("array"))
		}
	})
}

func TestJobStartsAtItsBeginTime(t *testing.T) {
	for _, newLeader := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t)
			stop := c.lead()
			defer func() { stop() }()
			c.node("n1", 1000, 4000)
			begin := time.Now().Add(time.Hour)
			c.register(newJob("later", 1, 1000, runsFor(time.Hour), func(j *berthv1.Job) { j.BeginTime = timestamppb.New(begin) }))
			if pass(time.Minute); newLeader {
				stop()
				stop = c.lead()
			}
			pass(time.Until(begin) - time.Millisecond)
			c.wantQueue("later:begin_time")
			pass(time.Second)
			if allocs := c.allocs("later"); len(allocs) != 1 || !allocs[0].GetCreateTime().AsTime().Equal(begin) {
				t.Errorf("want one allocation at %s, got %v", begin, allocs)
			}
		})
	}
}
