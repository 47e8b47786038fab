package plan

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// drain starts a drain. A deadline of 0 means none.
func (c *cluster) drain(name string, deadline time.Duration, modify ...func(*berthv1.Drain)) {
	d := &berthv1.Drain{StartTime: timestamppb.Now()}
	if deadline != 0 {
		d.Deadline = timestamppb.New(time.Now().Add(deadline))
	}
	for _, a := range modify {
		a(d)
	}
	c.changeNode(name, &berthv1.NodesChanged{Drain: d})
}

func (c *cluster) changeNode(name string, change *berthv1.NodesChanged) {
	change.NodeIds = []string{nodeID(name)}
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: change}})
}

// on counts a job's live allocations on a node.
func (c *cluster) on(node, job string) (n int) {
	for _, a := range c.allocs(job) {
		if a.GetNodeId() == nodeID(node) && !a.Terminal() {
			n++
		}
	}
	return n
}

func (c *cluster) wantDrained(name string, done bool) {
	c.t.Helper()
	n := c.store.View().Node(nodeID(name))
	if is := n.GetDrain().GetDoneTime() != nil; is != done || n.GetEligibility() != berthv1.Node_ineligible {
		left := ""
		for a := range c.store.View().AllocsByNode(n.GetId()) {
			left += fmt.Sprintf("\n%s %s: %s, %s", a.Name(), a.GetId(), a.GetDesired(), a.GetStatus())
		}
		c.t.Fatalf("%s: drained %t, want %t: %v%s", name, is, done, n.GetDrain(), left)
	}
}

func system(j *berthv1.Job)  { j.Type = berthv1.Job_system }
func asBatch(j *berthv1.Job) { j.Type = berthv1.Job_batch }

func TestDrainRespectsBudget(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 8000, 8000)
		c.node("n2", 1000, 8000)
		c.register(newJob("logs", 1, 100, system))
		c.settle(time.Second)
		c.register(newJob("web", 6, 1000, onNode("n1"), bounded1))
		c.settle(time.Second)
		c.register(newJob("web", 6, 1000, bounded1)) // updated in place; removes the node constraint
		c.settle(time.Second)
		c.node("n3", 8000, 8000)
		c.settle(time.Second)
		c.wantRunning("logs", 3)
		c.drain("n1", 0)
		for c.on("n1", "web") > 0 {
			time.Sleep(20 * time.Millisecond)
			synctest.Wait()
			if n := c.running("web"); n < 5 {
				t.Fatalf("%d running, but at most one may be unavailable:\n%s", n, c.describe("web"))
			}
			if c.on("n1", "logs") == 0 {
				t.Fatal("the system job stopped before the others")
			}
			c.agents()
		}
		c.settle(time.Second)
		c.wantRunning("web", 6)
		c.wantRunning("logs", 2)
		c.wantDrained("n1", true)
		if !strings.Contains(c.describe("web"), "(its node is draining)") {
			t.Error(c.describe("web"))
		}
		c.changeNode("n1", &berthv1.NodesChanged{Eligibility: berthv1.Node_eligible.Enum()})
		c.settle(time.Second)
		c.wantRunning("logs", 3)
		if c.store.View().Node(nodeID("n1")).GetDrain() != nil {
			t.Error("the drain remains after it was cancelled")
		}
	})
}

func TestDrainKeepsUnplaceableUntilDeadline(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 2000, 8000)
		c.node("n2", 1000, 8000)
		c.register(newJob("web", 2, 1000))
		c.settle(time.Second)
		c.register(newJob("small", 1, 1000)) // fits nowhere
		c.settle(time.Second)
		c.drain("n1", time.Minute)
		c.settle(2 * time.Second)
		c.wantRunning("web", 2)
		c.wantDrained("n1", false)
		var waits *berthv1.Evaluation
		for e := range c.store.View().EvaluationsByJob("default", "web") {
			if e.GetStatus() == berthv1.Evaluation_blocked {
				waits = e
			}
		}
		if waits.GetGroups()[0].GetExplanation() == nil {
			t.Fatalf("no explanation for the instance that stays: %v", waits)
		}
		c.settle(time.Minute)
		c.wantDrained("n1", true)
		if n := c.on("n1", "web"); n != 0 || c.running("web")+c.running("small") != 1 {
			t.Fatalf("%d on n1 after the deadline\n%s", n, c.describe("web"))
		}
		c.changeNode("n1", &berthv1.NodesChanged{EndDrain: true, Eligibility: berthv1.Node_eligible.Enum()})
		c.settle(time.Second)
		c.wantRunning("web", 2)
	})
}

// A drain waits for batch jobs. Cancelling it leaves the remaining allocations in place.
func TestDrainWaitsForBatchJobsAndCanBeCancelled(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 2000, 8000)
		c.register(newJob("sum", 1, 1000, asBatch))
		c.register(newJob("web", 1, 1000))
		c.settle(time.Second)
		c.node("n2", 2000, 8000)
		c.drain("n1", 0)
		c.settle(time.Second)
		if c.on("n1", "sum") != 1 || c.on("n1", "web") != 0 {
			t.Fatal(c.describe("sum"), c.describe("web"))
		}
		c.wantDrained("n1", false)
		c.changeNode("n1", &berthv1.NodesChanged{EndDrain: true})
		c.settle(time.Second)
		c.drain("n1", 0, func(d *berthv1.Drain) { d.IgnoreSystem = true })
		c.report(berthv1.Alloc_complete, c.allocs("sum")[0].GetId())
		c.settle(time.Second)
		c.wantDrained("n1", true)
		c.wantStatus("sum", berthv1.Job_dead)
	})
}

// If the quota has no space for a successor, the allocation is stopped first.
func TestDrainWithFullQuotaStopsFirst(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NamespaceSet{NamespaceSet: &berthv1.Namespace{
			Name: "default", Quota: &berthv1.Quota{CpuMilli: 2000}}}})
		c.node("n1", 2000, 8000)
		c.register(newJob("web", 2, 1000))
		c.settle(time.Second)
		c.node("n2", 2000, 8000)
		c.drain("n1", 0)
		c.settle(5 * time.Second)
		c.wantRunning("web", 2)
		c.wantDrained("n1", true)
	})
}

// A drain continues under a new leader, and its completion is retried if the log fails.
func TestDrainSurvivesLeaderChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		stop := c.lead()
		c.node("n1", 2000, 8000)
		c.register(newJob("web", 2, 1000, bounded1))
		c.settle(time.Second)
		c.node("n2", 2000, 8000)
		c.drain("n1", 0)
		c.settle(20 * time.Millisecond)
		stop()
		failed := 0
		c.fail = func(e *berthv1.LogEntry) error {
			if e.GetNodesChanged() != nil && failed < 3 {
				failed++
				return errors.New("lost")
			}
			return nil
		}
		defer c.lead()()
		c.settle(5 * time.Second)
		c.wantRunning("web", 2)
		c.wantDrained("n1", true)
		if failed != 3 {
			t.Errorf("the log failed %d times", failed)
		}
	})
}
