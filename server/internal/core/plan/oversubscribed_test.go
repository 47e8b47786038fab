package plan

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
)

// An oversubscribed cluster with preemption, quotas, gangs and disruption budgets converges, and
// the FSM's accounting matches the allocations.
func TestOversubscribedClusterConverges(t *testing.T) {
	seeds := uint64(20)
	if suite.Quick() {
		seeds = 3
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runOversubscribed(t, rand.New(rand.NewPCG(seed, 2))) })
		})
	}
}

func runOversubscribed(t *testing.T, r *rand.Rand) {
	const nodes, jobs = 5, 6
	c := newCluster(t)
	stop := c.lead()
	defer func() { stop() }()
	for i := range nodes {
		c.node(fmt.Sprint("n", i), 4000, 8000)
	}
	if r.IntN(2) == 0 {
		c.quota("default", &berthv1.Quota{CpuMilli: uint64(3000 + r.IntN(10)*1000), Allocs: uint64(8 + r.IntN(10))})
	}
	var kinds [jobs]func(count uint32) *berthv1.Job
	for i := range kinds {
		kinds[i] = drawJob(fmt.Sprint("job", i), r)
	}
	for range 200 {
		name, node := fmt.Sprint("job", r.IntN(jobs)), fmt.Sprint("n", r.IntN(nodes))
		switch r.IntN(12) {
		case 0, 1, 2, 3:
			c.register(kinds[r.IntN(jobs)](uint32(r.IntN(9))))
		case 4:
			if c.job(name) != nil {
				c.stop(name, r.IntN(2) == 0)
			}
		case 5, 6:
			for a := range c.store.View().AllocsByNode(nodeID(node)) {
				if a.GetStatus() == berthv1.Alloc_running && r.IntN(3) == 0 {
					c.report(berthv1.Alloc_failed, a.GetId())
				}
			}
		case 7:
			c.setNode(node, berthv1.Node_down)
		case 8, 9:
			c.node(node, 4000, 8000)
		case 10:
			stop()
			c.restore()
			stop = c.lead()
		case 11:
			lossy := r.IntN(2) == 0
			c.mu.Lock()
			c.fail = func(*berthv1.LogEntry) error {
				if lossy && rand.IntN(4) == 0 {
					return errors.New("lost")
				}
				return nil
			}
			c.mu.Unlock()
		}
		if r.IntN(3) > 0 {
			c.runUntilStable(200)
		}
		time.Sleep(time.Duration(r.IntN(2000)) * time.Millisecond)
		for _, err := range append(c.fsm.AuditQuotas(), fsm.Audit(c.store.View())...) {
			t.Fatal(err)
		}
	}
}

// drawJob returns a function that builds one random job with different counts.
func drawJob(name string, r *rand.Rand) func(count uint32) *berthv1.Job {
	modify := []func(*berthv1.Job){priority(uint32(10 * (1 + r.IntN(8))))}
	for _, may := range []struct {
		in     int // probability 1/in
		modify func(*berthv1.Job)
	}{
		{4, func(j *berthv1.Job) { j.Groups[0].Gang = true }},
		{5, func(j *berthv1.Job) { j.Constraints = []*berthv1.Constraint{{Operator: "distinct_hosts"}} }},
		{4, bounded1},
		{6, func(j *berthv1.Job) { j.Type = berthv1.Job_system }},
		{6, func(j *berthv1.Job) { j.Type = berthv1.Job_batch }},
	} {
		if r.IntN(may.in) == 0 {
			modify = append(modify, may.modify)
		}
	}
	milli := uint32(300 * (1 + r.IntN(8)))
	return func(count uint32) *berthv1.Job { return newJob(name, count, milli, modify...) }
}

// restore rebuilds the state from a snapshot, like a restarting server.
func (c *cluster) restore() {
	c.t.Helper()
	var b bytes.Buffer
	if err := c.store.View().Write(&b); err != nil {
		c.t.Fatal(err)
	}
	if err := c.fsm.Restore(io.NopCloser(&b)); err != nil {
		c.t.Fatal(err)
	}
}

// runUntilStable runs the agents until nothing changes, for at most limit steps.
func (c *cluster) runUntilStable(limit int) {
	c.t.Helper()
	for range limit {
		time.Sleep(5 * logDelay)
		synctest.Wait()
		if !c.agents() {
			return
		}
	}
	c.t.Fatalf("no convergence after %d steps", limit)
}
