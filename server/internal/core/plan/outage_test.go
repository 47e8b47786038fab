package plan

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// lostImmediately makes a job's allocations lost as soon as their node is down.
func lostImmediately(j *berthv1.Job) {
	j.Groups[0].OnDisconnect = &berthv1.DisconnectPolicy{LostAfter: durationpb.New(0)}
}

func TestMassOutageSlowsReplacement(t *testing.T) {
	withLoop(t, func(c *cluster) {
		for i := range 4 {
			c.node(fmt.Sprint("n", i), 1000, 4000)
		}
		c.register(newJob("web", 4, 1000))
		c.settle(time.Second)
		c.node("spare", 8000, 4000)
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{
			NodeIds: []string{nodeID("n0"), nodeID("n1"), nodeID("n2"), nodeID("n3")}, Status: berthv1.Node_down.Enum()}}})
		c.settle(5 * time.Second)
		c.wantRunning("web", 0)
		e, err := c.loop.Why(c.t.Context(), "default", "web")
		if err != nil || len(e.GetGroups()) != 1 || !strings.Contains(e.GetGroups()[0].GetExplanation().GetNeeds(), "4 of 5 nodes went silent") {
			t.Fatalf("explanation: %v, %v", e, err)
		}
		for replaced := 1; replaced <= 2; replaced++ {
			c.settle(10 * time.Second)
			c.wantRunning("web", replaced)
			if n := c.loop.Stats().Deferred; n != int64(4-replaced) {
				t.Errorf("%d nodes are deferred after %d turns", n, replaced)
			}
		}

		for i := range 4 {
			c.node(fmt.Sprint("n", i), 1000, 4000)
		}
		c.settle(time.Second)
		c.wantRunning("web", 4)
		for _, a := range c.allocs("web") {
			if a.Wanted() == (a.GetNodeName() == "spare") {
				t.Fatalf("the originals were not kept:\n%s", c.describe("web"))
			}
		}
		if e, err := c.loop.Why(c.t.Context(), "default", "web"); e != nil || err != nil || c.loop.Stats().Deferred != 0 {
			t.Errorf("still deferred: %v, %v", e, err)
		}
	})
}

func TestReplacementPreemptsOnlyAfterTheGracePeriod(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		c.register(newJob("web", 1, 1000))
		c.settle(time.Second)
		c.node("n2", 1000, 4000)
		c.register(newJob("low", 1, 1000, func(j *berthv1.Job) { j.Priority = 10 }))
		c.settle(time.Second)
		c.setNode("n1", berthv1.Node_down)
		c.settle(70 * time.Second)
		c.wantRunning("low", 1)
		c.settle(10 * time.Second)
		c.wantRunning("low", 0)
		c.wantRunning("web", 1)
	})
}

// A node cannot reconnect while there is no leader, so that time does not count.
func TestNewLeaderRestartsTheGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		stop := c.lead()
		c.node("n1", 1000, 4000)
		c.register(newJob("batch", 1, 1000, func(j *berthv1.Job) { j.Type = berthv1.Job_batch }))
		c.settle(time.Second)
		c.setNode("n1", berthv1.Node_down)
		c.settle(time.Second)
		stop()
		time.Sleep(time.Hour)
		defer c.lead()()
		for _, want := range []berthv1.Alloc_Status{berthv1.Alloc_unknown, berthv1.Alloc_lost} {
			if c.settle(time.Minute); c.allocs("batch")[0].GetStatus() != want {
				t.Fatalf("want %s:\n%s", want, c.describe("batch"))
			}
		}
	})
}
