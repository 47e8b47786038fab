package plan

import (
	"context"
	"strings"
	"testing"
	"time"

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
