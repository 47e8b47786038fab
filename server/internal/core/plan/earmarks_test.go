package plan

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (c *cluster) failTogether(names ...string) {
	change := &berthv1.NodesChanged{Status: berthv1.Node_down.Enum()}
	for _, name := range names {
		change.NodeIds = append(change.NodeIds, nodeID(name))
	}
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: change}})
}

// runningOn counts the running allocations of a job in any namespace on a node.
func (c *cluster) runningOn(node, job string) (n int) {
	for a := range c.store.View().AllocsByNode(nodeID(node)) {
		if a.GetJob() == job && a.Wanted() && a.GetStatus() == berthv1.Alloc_running {
			n++
		}
	}
	return n
}

// The capacity suffices for one of two jobs. The important one may restart only later, and cannot preempt.
func TestRestartsFollowPriority(t *testing.T) {
	fenced := stateful("parallel", stopAfter(time.Minute))
	for name, tc := range map[string]struct {
		high, low  *berthv1.Job
		twoHosts   bool
		afterwards func(c *cluster, restartLoop func())
	}{
		"a stateful service": {high: newJob("high", 1, 2000, fenced), low: newJob("low", 1, 2000)},
		"a batch job":        {high: newJob("high", 1, 2000, asBatch), low: newJob("low", 1, 2000)},
		"a gang":             {high: newJob("high", 2, 1000, asGang), low: newJob("low", 1, 2000)},
		"many slices":        {high: newJob("high", 200, 10), low: newJob("low", 1, 1000)},
		"fair share":         {high: newJob("high", 1, 2000, fenced, in("busy")), low: newJob("low", 1, 2000, in("idle"))},
		"a mass outage":      {high: newJob("high", 1, 2000), low: newJob("low", 1, 2000), twoHosts: true},
		"a new job": {high: newJob("high", 1, 2000, fenced), low: newJob("low", 1, 2000), afterwards: func(c *cluster, _ func()) {
			c.register(newJob("new", 1, 2000, priority(80)))
		}},
		"a new leader": {high: newJob("high", 1, 2000, fenced), low: newJob("low", 1, 2000), afterwards: func(_ *cluster, restartLoop func()) {
			restartLoop()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				stop := c.lead()
				defer func() { stop() }()
				c.addLevelAndNodes(0)
				c.fairShare(&berthv1.Namespace{Name: "busy"}, &berthv1.Namespace{Name: "idle", Weight: 100})
				tc.high.Priority, tc.high.Preempt, tc.low.Priority = 80, new(false), 20
				failed := []string{"a"}
				c.node("a", map[bool]uint64{false: 4000, true: 2000}[tc.twoHosts], 20000)
				c.register(tc.low)
				if c.settle(time.Second); tc.twoHosts { // the pacer gives node a the first turn
					failed = append(failed, "b")
					c.node("b", 2000, 20000)
				}
				c.register(tc.high)
				c.settle(time.Second)
				c.node("spare", 2000, 20000)
				c.failTogether(failed...)
				if c.settle(5 * time.Second); tc.afterwards != nil {
					tc.afterwards(c, func() { stop(); stop = c.lead() })
				}
				for range 30 {
					pass(5 * time.Second)
					c.settle(40 * time.Millisecond)
				}
				if c.runningOn("spare", "high") != int(tc.high.Groups[0].GetCount()) || c.runningOn("spare", "low") > 0 || c.refused > 0 {
					t.Errorf("the wrong job has restarted:\n%s", describeAll(c.store.View().AllocsByNode(nodeID("spare"))))
				}
			})
		})
	}
}

func TestEarmarksAreReleased(t *testing.T) {
	for name, release := range map[string]func(c *cluster){
		"the node returns":   func(c *cluster) { c.setNode("a", berthv1.Node_ready) },
		"the job is stopped": func(c *cluster) { c.stop("db", true) },
		"it is preempted":    func(c *cluster) { c.register(newJob("new", 1, 2000, priority(90), onNode("spare"))) },
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, 0, func(c *cluster) {
				c.startOn("a", newJob("db", 1, 2000, stateful("", stopAfter(time.Minute))))
				c.node("spare", 2000, 4000)
				c.failTogether("a")
				c.register(newJob("new", 1, 2000, onNode("spare")))
				c.settle(time.Second)
				c.wantRunning("new", 0)
				release(c)
				c.settle(time.Second)
				c.wantRunning("new", 1)
			})
		})
	}
}

func TestEarmarkMovesWhenItsNodeFails(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.startOn("a", newJob("db", 1, 4000, stateful("", stopAfter(time.Minute)), noPreemption))
		c.node("first", 4000, 4000)
		c.failTogether("a")
		c.settle(time.Second)
		for i := range 8 { // enough nodes for two failures not to be a mass outage
			c.node(fmt.Sprint("small", i), 1000, 4000)
		}
		c.node("second", 4000, 4000)
		c.failTogether("first")
		c.register(newJob("new", 1, 4000))
		c.settle(time.Second)
		pass(2 * time.Minute)
		if c.settle(time.Second); c.runningOn("second", "db") != 1 {
			t.Errorf("the capacity was not kept:\n%s", describeAll(c.store.View().Allocs("")))
		}
	})
}

// Four small instances share the capacity of one victim, which runs until the failed node is given up.
func TestPlannedVictimsAreEvictedLate(t *testing.T) {
	for _, returns := range []bool{false, true} {
		withNodes(t, 0, func(c *cluster) {
			c.startOn("a", newJob("first", 1, 1000, priority(80)), newJob("rest", 3, 1000, noPreemption))
			c.startOn("b", newJob("batch", 1, 4000, asBatch, priority(10)))
			c.register(newJob("waiting", 1, 2000, priority(60), noPreemption))
			c.wantOutcome("(batch:preempted) first>b rest>b rest>b rest>b")(c.newCheck().Fail(t.Context(), nodeID("a")))
			c.failTogether("a")
			pass(outageWait - 5*time.Second)
			if c.wantRunning("batch", 1); returns {
				c.setNode("a", berthv1.Node_ready)
				c.settle(time.Second)
			}
			c.settle(10 * time.Second)
			got := [...]int{c.runningOn("b", "first"), c.runningOn("b", "rest"), c.running("batch"), c.running("waiting")}
			if want := map[bool][4]int{false: {1, 3, 0, 0}, true: {0, 0, 1, 0}}[returns]; got != want {
				t.Errorf("the node returns: %t; got %v, want %v\n%s", returns, got, want, describeAll(c.store.View().Allocs("")))
			}
			if returns { // the plan no longer protects its victim
				c.register(newJob("urgent", 1, 4000, priority(90), onNode("b")))
				c.settle(time.Second)
				c.wantRunning("urgent", 1)
			}
		})
	}
}
