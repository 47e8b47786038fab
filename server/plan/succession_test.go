package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// finish completes the allocations of jobs, and lets the loop react.
func (c *cluster) finish(jobs ...string) {
	for _, name := range jobs {
		for _, a := range c.allocs(name) {
			c.report(berthv1.Alloc_complete, a.GetId())
			c.settle(100 * time.Millisecond) // the members of a gang exit one after another
		}
	}
}

// withSuccessor starts the gang "first" on two of three nodes, after a collection of ten minutes.
// The gang "second" is its successor, although "large" and "small" are ahead in the queue.
func withSuccessor(t *testing.T, test func(c *cluster)) {
	withLoop(t, func(c *cluster) {
		submit := func(j *berthv1.Job) {
			c.register(j)
			c.settle(100 * time.Millisecond)
		}
		for _, node := range []string{"n1", "n2", "n3"} {
			c.node(node, 4000, 4000)
			submit(newJob("on-"+node, 1, 4000, asBatch))
		}
		submit(newJob("first", 2, 4000, asBatch, asGang))
		submit(newJob("large", 3, 4000, asBatch, asGang))
		submit(newJob("small", 1, 4000, asBatch))
		submit(newJob("second", 2, 4000, asBatch, asGang))
		submit(newJob("third", 2, 4000, asBatch, asGang))
		c.finish("on-n1")
		pass(10 * time.Minute)
		c.finish("on-n2")
		c.wantRunning("first", 2)
		c.wantQueue("large:capacity small:capacity second:holding third:capacity")
		test(c)
	})
}

func TestSuccessorsShareOneCollection(t *testing.T) {
	withSuccessor(t, func(c *cluster) {
		if detail := c.queue().GetJobs()[2].GetDetail(); !strings.Contains(detail, "2 allocations of the previous gang") {
			t.Errorf("detail: %s", detail)
		}
		pass(4 * time.Minute)
		c.finish("first")
		c.wantRunning("second", 2)
		pass(4 * time.Minute)
		c.finish("second")
		c.wantRunning("third", 2)
		c.wantQueue("large:holding small:capacity")
	})
}

func TestSuccessorHoldsNoOtherCapacity(t *testing.T) {
	withSuccessor(t, func(c *cluster) {
		c.finish("on-n3")
		c.wantRunning("small", 1)
		c.wantQueue("large:capacity second:holding third:capacity")
	})
}

// The start of a successor does not extend the turn.
func TestSuccessionExpires(t *testing.T) {
	withSuccessor(t, func(c *cluster) {
		pass(9 * time.Minute)
		c.finish("first")
		c.wantRunning("second", 2)
		pass(2 * time.Minute)
		c.finish("second")
		c.wantQueue("large:holding small:behind third:behind")
		c.finish("on-n3")
		c.wantRunning("large", 3)
	})
}

// A member that outlives its gang keeps the freed capacity idle only until the turn ends.
func TestSuccessionExpiresInAnIdleCluster(t *testing.T) {
	withSuccessor(t, func(c *cluster) {
		c.stop("large", true)
		c.report(berthv1.Alloc_complete, c.allocs("first")[0].GetId())
		if pass(10*time.Minute - 10*time.Second); len(c.allocs("small")) > 0 {
			t.Fatal("another job took the successor's capacity")
		}
		if pass(20 * time.Second); len(c.allocs("small")) == 0 {
			t.Error("the capacity is still held")
		}
	})
}

func TestHigherPriorityEndsSuccession(t *testing.T) {
	for name, modify := range map[string]func(*berthv1.Job){"waits": noPreemption, "preempts": asBatch} {
		t.Run(name, func(t *testing.T) {
			withSuccessor(t, func(c *cluster) {
				c.register(newJob("urgent", 3, 4000, asBatch, asGang, priority(90), modify))
				if c.settle(time.Second); name == "waits" {
					c.finish("first", "on-n3")
				}
				c.wantRunning("urgent", 3)
			})
		})
	}
}

func TestStoppedSuccessorReleasesTheHold(t *testing.T) {
	withSuccessor(t, func(c *cluster) {
		c.stop("second", true)
		c.settle(time.Second)
		c.wantQueue("large:holding small:capacity third:capacity")
	})
}

// A namespace with a backlog of gangs does not exceed its weighted share through successors.
func TestSuccessionKeepsFairShare(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.fairShare(&berthv1.Namespace{Name: "gangs"}, &berthv1.Namespace{Name: "small", Weight: 3})
		for i := range 8 {
			c.node(fmt.Sprint("n", i), 1000, 4000)
		}
		for i := range 80 {
			c.register(newJob(fmt.Sprint("small-", i), 1, 1000, runsFor(time.Duration(70+90*i%400)*time.Second), in("small")))
		}
		c.runBatch(time.Second)
		for i := range 20 {
			c.register(newJob(fmt.Sprint("gang-", i), 2, 1000, runsFor(50*time.Second), asGang, in("gangs")))
		}
		inherited := false
		for range 60 {
			pass(10 * time.Second)
			if c.runBatch(300 * time.Millisecond); c.live("gangs") > 2 {
				t.Fatalf("the gangs use %d of 8 nodes, want at most 2", c.live("gangs"))
			}
			for _, j := range c.queue().GetJobs() {
				inherited = inherited || strings.Contains(j.GetDetail(), "previous gang")
			}
		}
		if !inherited {
			t.Error("no gang had a successor")
		}
	})
}
