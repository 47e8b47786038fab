package plan

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// An allocation that cannot migrate live restarts on the named node, or is left unchanged.
func TestMigrateByRestart(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		c.register(newJob("web", 1, 1000))
		c.register(newJob("kept", 1, 1000, func(j *berthv1.Job) {
			j.Groups[0].Disruption = &berthv1.Disruption{MaxUnavailable: "0"}
		}))
		c.settle(time.Second)
		c.node("full", 500, 4000)
		c.node("n2", 4000, 4000)
		c.settle(time.Second)
		for _, test := range []struct {
			job, node string
			restart   bool
			want      string
		}{
			{"web", "n2", false, "cannot migrate live"},
			{"web", "full", true, "fits on no other node"},
			{"kept", "n2", true, "a disruption budget protects"},
		} {
			_, err := c.loop.Migrate(context.Background(), c.allocs(test.job)[0], nodeID(test.node), test.restart)
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%v: %v", test, err)
			}
			if c.settle(time.Second); c.on("n1", test.job) != 1 {
				t.Errorf("%v: it was moved:\n%s", test, c.describe(test.job))
			}
		}
		old := c.allocs("web")[0]
		p, err := c.loop.Migrate(context.Background(), old, nodeID("n2"), true)
		if err != nil {
			t.Fatal(err)
		}
		c.settle(time.Second)
		c.wantRunning("web", 1)
		next := c.store.View().Alloc(p.GetAllocId())
		if next.GetNodeId() != nodeID("n2") || next.GetPreviousAlloc() != old.GetId() || next.GetIncoming() || next.GetStatus() != berthv1.Alloc_running {
			t.Errorf("the successor is %v", next)
		}
		if was := c.store.View().Alloc(old.GetId()); was.GetStatus() != berthv1.Alloc_complete || was.GetDesiredReason() != reasonMoved || c.refused != 0 {
			t.Errorf("%d refused; the old one is %v", c.refused, was)
		}
	})
}

// A stateful VM with snapshots on its own disks moves cold, and only if a restart is allowed.
func TestMigrateWithSnapshots(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.addLevelAndNodes(0)
		migrates := func(n *berthv1.Node) {
			n.FeatureLevel, n.Drivers[0].Capabilities = berthv1.FeatureLevel(), []string{"migrate"}
		}
		c.node("n1", 4000, 4000, migrates)
		c.register(newJob("db", 1, 1000, func(j *berthv1.Job) { j.Groups[0].Stateful = &berthv1.Stateful{StickyDisk: true} }))
		c.settle(time.Second)
		c.node("n2", 4000, 4000, migrates)
		c.node("n3", 4000, 4000, migrates)
		old := c.allocs("db")[0]
		task := &berthv1.TaskState{Task: "main", Phase: berthv1.TaskState_started, Stays: problem.New(problem.Conflict, berthv1.SnapshotsField, "the VM has snapshots").Proto()}
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_AllocsReported{AllocsReported: &berthv1.AllocsReported{
			Updates: []*berthv1.AllocStatusUpdate{{AllocId: old.GetId(), Status: berthv1.Alloc_running, Tasks: []*berthv1.TaskState{task}}},
		}}})
		c.settle(time.Second)
		if _, err := c.loop.Migrate(context.Background(), old, nodeID("n3"), false); err == nil || problem.From(err).Field != "anew" {
			t.Fatalf("without a restart: %v", err)
		}
		if _, err := c.loop.Migrate(context.Background(), old, nodeID("n3"), true); err != nil {
			t.Fatal(err)
		}
		c.settle(5 * time.Second)
		all := c.allocs("db")
		if next := all[len(all)-1]; c.on("n1", "db") != 0 || c.on("n3", "db") != 1 || next.GetPreviousAlloc() != old.GetId() || next.GetIncoming() || next.Dormant() {
			t.Errorf("the VM has not restarted on n3:\n%s", c.describe("db"))
		}
	})
}
