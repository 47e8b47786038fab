package plan

import (
	"errors"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A gang has its own entry. The earlier entry that marks its predecessors lost must commit first,
// however slow it is, or an index would be wanted twice.
func TestEntriesCommitInPlanOrder(t *testing.T) {
	withLoop(t, func(c *cluster) {
		for _, n := range []string{"n1", "n2", "n3"} {
			c.node(n, 1000, 4000)
		}
		c.register(newJob("g", 2, 1000, func(j *berthv1.Job) { j.Groups[0].Gang = true }, lostImmediately))
		c.settle(time.Second)
		entries := 0
		c.mu.Lock()
		c.fail = func(e *berthv1.LogEntry) error {
			if len(e.GetPlan().GetChanges()) > 0 {
				time.Sleep(10 * logDelay)
				if entries++; len(c.allocs("g")) != 2 {
					t.Errorf("the successor was committed before its predecessor's loss:\n%s", c.describe("g"))
				}
			}
			return nil
		}
		c.mu.Unlock()
		c.setNode(c.allocs("g")[0].GetNodeName(), berthv1.Node_down)
		c.settle(time.Second)
		if c.wantRunning("g", 2); entries == 0 || len(c.allocs("g")) != 3 {
			t.Errorf("nothing was replaced:\n%s", c.describe("g"))
		}
	})
}

// During a leadership change, every entry fails immediately. The rollback frees capacity and
// quota, which must not wake blocked jobs in a busy loop.
func TestFailedProposalsAreDelayed(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.quota("default", &berthv1.Quota{CpuMilli: 2000})
		c.node("n1", 4000, 4000)
		tries := 0
		c.mu.Lock()
		c.fail = func(*berthv1.LogEntry) error {
			if tries++; tries > 1000 {
				return nil // bounds the test
			}
			return errors.New("leadership is changing hands")
		}
		c.mu.Unlock()
		c.register(newJob("waits", 4, 1000))
		pass(time.Second)
		if tries == 0 || tries > 20 {
			t.Errorf("%d entries were tried in a second", tries)
		}
		c.mu.Lock()
		c.fail = nil
		c.mu.Unlock()
		c.settle(time.Second)
		c.wantRunning("waits", 2)
	})
}
