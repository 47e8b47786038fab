package plan

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func stateful(order string, modify ...func(*berthv1.Group)) func(*berthv1.Job) {
	return func(j *berthv1.Job) {
		j.Groups[0].Stateful = &berthv1.Stateful{Order: order}
		for _, a := range modify {
			a(j.Groups[0])
		}
	}
}

// outageWait is how long a down node's allocations wait for it by default, as documented.
const outageWait = 75 * time.Second

func sticky(g *berthv1.Group) { g.Stateful.StickyDisk = true }

func stopAfter(d time.Duration) func(*berthv1.Group) {
	return func(g *berthv1.Group) { g.OnDisconnect = &berthv1.DisconnectPolicy{StopAfter: durationpb.New(d)} }
}

// watchOrdinals runs the cluster for d, and fails if two allocations with one index may run
// concurrently. An allocation counts until its agent reports the exit.
func (c *cluster) watchOrdinals(name string, d time.Duration) {
	c.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(20 * time.Millisecond)
		synctest.Wait()
		holder := map[uint32]string{}
		for _, a := range c.allocs(name) {
			if a.Ended() {
				continue
			}
			if holder[a.GetIndex()] != "" {
				c.t.Fatalf("two allocations have the same index:\n%s", c.describe(name))
			}
			holder[a.GetIndex()] = a.GetId()
		}
		c.agents()
	}
}

func TestStatefulGroupLifecycle(t *testing.T) {
	for _, order := range []string{"ordered", "parallel"} {
		t.Run(order, func(t *testing.T) {
			withLoop(t, func(c *cluster) {
				for _, n := range []string{"n1", "n2", "n3"} {
					c.node(n, 4000, 4000)
				}
				c.register(newJob("db", 3, 1000, stateful(order, sticky)))
				c.watchOrdinals("db", 2*time.Second)
				c.wantRunning("db", 3)
				first := c.allocs("db")
				c.register(newJob("db", 3, 1100, stateful(order, sticky)))
				c.watchOrdinals("db", 5*time.Second)
				c.wantRunning("db", 3)
				for _, a := range c.allocs("db") {
					if a.Wanted() && (a.GetPreviousAlloc() != first[a.GetIndex()].GetId() || a.GetNodeId() != first[a.GetIndex()].GetNodeId()) {
						t.Errorf("%s is not on the node with its disk:\n%s", a.Name(), c.describe("db"))
					}
				}
				c.drain("n1", 0)
				c.watchOrdinals("db", 5*time.Second)
				c.wantRunning("db", 3)
				c.wantDrained("n1", true)
				c.register(newJob("db", 1, 1100, stateful(order, sticky)))
				c.watchOrdinals("db", 2*time.Second)
				c.wantRunning("db", 1)
				c.stop("db", false)
				c.watchOrdinals("db", 2*time.Second)
				c.wantStatus("db", berthv1.Job_dead)
			})
		})
	}
}

// An instance whose successor would not fit keeps running, with an explanation.
func TestUnplaceableStatefulInstanceKeepsRunning(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		c.node("n2", 500, 4000)
		c.register(newJob("db", 1, 1000, stateful("ordered")))
		c.watchOrdinals("db", time.Second)
		c.drain("n1", 0)
		c.watchOrdinals("db", 2*time.Second)
		c.wantRunning("db", 1)
		c.wantDrained("n1", false)
		c.wantExplained("db")
		c.node("n3", 1000, 4000)
		c.watchOrdinals("db", 2*time.Second)
		c.wantRunning("db", 1)
		c.wantDrained("n1", true)
	})
}

// wantExplained fails unless the job is blocked with an explanation.
func (c *cluster) wantExplained(name string) {
	c.t.Helper()
	for e := range c.store.View().EvaluationsByJob("default", name) {
		if e.GetStatus() == berthv1.Evaluation_blocked && e.GetGroups()[0].GetExplanation() != nil {
			return
		}
	}
	c.t.Fatalf("%s has no explanation", name)
}

func TestStatefulInstanceWaitsForLostNode(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		c.register(newJob("db", 1, 1000, stateful("ordered")))
		c.watchOrdinals("db", time.Second)
		c.node("n2", 1000, 4000)
		c.setNode("n1", berthv1.Node_down)
		c.watchOrdinals("db", time.Hour)
		c.wantExplained("db")
		c.setNode("n1", berthv1.Node_ready) // the instance continues
		c.watchOrdinals("db", time.Second)
		c.wantRunning("db", 1)
		if n := len(c.allocs("db")); n != 1 {
			t.Fatal(c.describe("db"))
		}
		c.setNode("n1", berthv1.Node_down)
		c.settle(time.Second)
		c.changeNode("n1", &berthv1.NodesChanged{Remove: true}) // an operator confirms the loss
		c.settle(time.Second)
		c.wantRunning("db", 1)
		if c.on("n2", "db") != 1 {
			t.Fatal(c.describe("db"))
		}
	})
}

func TestStatefulInstanceIsReplacedAfterFencing(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		c.register(newJob("db", 1, 1000, stateful("ordered", stopAfter(time.Minute))))
		c.settle(time.Second)
		c.node("n2", 1000, 4000)
		c.setNode("n1", berthv1.Node_down)
		c.settle(time.Minute + 34*time.Second)
		if n := len(c.allocs("db")); n != 1 {
			t.Fatalf("too early:\n%s", c.describe("db"))
		}
		c.settle(2 * time.Second)
		c.wantRunning("db", 1)
		if c.on("n2", "db") != 1 {
			t.Fatal(c.describe("db"))
		}
		c.setNode("n1", berthv1.Node_ready)
		c.settle(time.Second)
		if got := fmt.Sprint(c.on("n1", "db"), c.running("db")); got != "0 1" {
			t.Fatal(got, c.describe("db"))
		}
	})
}

// A VM on shared storage is replaced early, because the successor's agent waits for the lease. A
// node that returns sooner keeps its VM.
func TestSharedStorageInstanceIsReplacedEarly(t *testing.T) {
	withLoop(t, func(c *cluster) {
		machine := func(g *berthv1.Group) {
			g.Tasks[0].Driver = "qemu"
			g.Tasks[0].Config, _ = structpb.NewStruct(map[string]any{"image": "x", "storage": "fast"})
		}
		fast := func(n *berthv1.Node) {
			n.Attributes = map[string]string{"storage.fast": "true"}
			n.Drivers = append(n.Drivers, &berthv1.DriverInfo{Name: "qemu", Healthy: true})
		}
		c.node("n1", 1000, 4000, fast)
		c.register(newJob("db", 1, 1000, stateful("ordered", sticky, machine)))
		c.settle(time.Second)
		c.node("n2", 1000, 4000, fast)
		for range 2 {
			c.setNode("n1", berthv1.Node_down)
			c.settle(outageWait - time.Second)
			if n := len(c.allocs("db")); n != 1 {
				t.Fatalf("too early:\n%s", c.describe("db"))
			}
			c.setNode("n1", berthv1.Node_ready)
			c.settle(time.Second)
		}
		c.setNode("n1", berthv1.Node_down)
		c.settle(outageWait + 2*time.Second)
		if c.on("n2", "db") != 1 {
			t.Fatal(c.describe("db"))
		}
	})
}

// A lost stateful instance that may still run is not garbage-collected, and neither is its node.
func TestLostStatefulInstanceIsNotCollected(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		c.register(newJob("db", 1, 1000, stateful("ordered")))
		c.settle(time.Second)
		c.setNode("n1", berthv1.Node_down)
		c.settle(time.Second)
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Changes: []*berthv1.AllocChange{
			{AllocId: c.allocs("db")[0].GetId(), Desired: berthv1.Alloc_stop.Enum()}}}}})
		c.node("n2", 1000, 4000)
		time.Sleep(50 * time.Hour)
		c.settle(time.Second)
		if c.store.View().Node(nodeID("n1")) == nil || len(c.allocs("db")) != 1 {
			t.Fatalf("%v\n%s", c.store.View().Node(nodeID("n1")), c.describe("db"))
		}
	})
}
