package plan

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// defect makes the loop panic for the job "bad" while it is enabled.
type defect struct {
	enabled atomic.Bool
	panics  atomic.Int64
}

func (d *defect) trigger(job string) {
	if job == "bad" && d.enabled.Load() {
		d.panics.Add(1)
		panic("a defect")
	}
}

// withDefect runs test twice: with a panic in the reconciler, and with one between changing the
// fleet and proposing the placement.
func withDefect(t *testing.T, test func(c *cluster, d *defect)) {
	for _, stage := range []string{"reconcile", "place"} {
		t.Run(stage, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, d := newCluster(t), &defect{}
				c.loop = New(Config{Store: c.store, Proposer: c, Logger: slog.New(slog.DiscardHandler)})
				if stage == "reconcile" {
					c.loop.reconcile = func(in reconcile.Input) reconcile.Result {
						d.trigger(in.Job.GetName())
						return reconcile.Reconcile(in)
					}
				} else {
					c.loop.cfg.NewID = func() string {
						if j := c.loop.jobs[jobKey{"default", "bad"}]; j != nil && j.work != nil {
							d.trigger("bad")
						}
						return uuid.NewString()
					}
				}
				ctx, cancel := context.WithCancel(t.Context())
				go func() { _ = c.loop.Run(ctx) }()
				defer func() { cancel(); <-c.loop.inbox.done }()
				c.node("n1", 4000, 4000)
				c.settle(time.Second)
				test(c, d)
			})
		})
	}
}

func TestPanicFailsOneEvaluation(t *testing.T) {
	withDefect(t, func(c *cluster, d *defect) {
		d.enabled.Store(true)
		eval := c.mustRun(newJob("bad", 3, 1000)) // tries to register and place in one entry
		c.register(newJob("good", 4, 1000))       // fits only if the loop has released everything
		c.settle(time.Second)
		c.wantRunning("good", 4)
		if e := c.wantEval(eval, berthv1.Evaluation_failed); !strings.Contains(e.GetStatusReason(), "a defect") {
			c.t.Errorf("reason: %q", e.GetStatusReason())
		}
		if e, err := c.loop.Why(c.t.Context(), "default", "bad"); err != nil || e.GetStatus() != berthv1.Evaluation_failed {
			c.t.Errorf("Why: %v, %v", e, err)
		}

		c.stop("good", false)
		before := d.panics.Load()
		c.settle(2 * time.Minute)
		if n := d.panics.Load() - before; n != 2 {
			c.t.Errorf("%d retries in two minutes, want 2", n)
		}
		d.enabled.Store(false)
		c.settle(2 * time.Minute)
		c.wantRunning("bad", 3)
		c.wantEval(eval, berthv1.Evaluation_complete)
	})
}

func TestFailedJobIsRetriedWhenItChanges(t *testing.T) {
	withDefect(t, func(c *cluster, d *defect) {
		d.enabled.Store(true)
		first := c.register(newJob("bad", 1, 1000))
		c.settle(time.Second)
		c.wantEval(first, berthv1.Evaluation_failed)
		d.enabled.Store(false)
		c.register(newJob("bad", 2, 1000))
		c.settle(time.Second)
		c.wantRunning("bad", 2)
		c.wantEval(first, berthv1.Evaluation_superseded)
	})
}

func TestFailedJobCanBeStopped(t *testing.T) {
	withDefect(t, func(c *cluster, d *defect) {
		c.register(newJob("bad", 2, 1000))
		c.settle(time.Second)
		d.enabled.Store(true)
		eval := c.register(newJob("bad", 3, 1000))
		c.settle(time.Second)
		c.wantEval(eval, berthv1.Evaluation_failed)
		c.wantRunning("bad", 2)

		c.stop("bad", false)
		c.settle(time.Second)
		c.wantRunning("bad", 0)
		c.wantStatus("bad", berthv1.Job_dead)
		c.stop("bad", true)
		c.settle(time.Second)
		if c.job("bad") != nil {
			c.t.Error("the job was not purged")
		}
	})
}

// Other jobs lose their unproposed placements in the panic, and must get each instance exactly once.
func TestPanicAmongOtherJobs(t *testing.T) {
	withDefect(t, func(c *cluster, d *defect) {
		c.node("n2", 64000, 64000)
		d.enabled.Store(true)
		for i := range 6 {
			c.register(newJob(fmt.Sprint("good", i), 100, 100))
			c.register(newJob("bad", 1, 100, func(j *berthv1.Job) { j.Priority, j.Groups[0].Gang = uint32(47+i), true }))
			time.Sleep(logDelay / 2)
		}
		c.settle(2 * time.Second)
		for i := range 6 {
			if name := fmt.Sprint("good", i); c.running(name) != 100 || len(c.allocs(name)) != 100 {
				c.t.Errorf("%s has %d allocations, of which %d run", name, len(c.allocs(name)), c.running(name))
			}
		}
		if d.panics.Load() == 0 || c.refused > 0 {
			c.t.Errorf("%d panics, %d refused placements", d.panics.Load(), c.refused)
		}
	})
}

func TestPanicFailsOneRequest(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		err := c.loop.inbox.call(c.t.Context(), &request{run: func(time.Time) { panic("a defect") }})
		if !problem.Is(err, problem.Internal) {
			t.Errorf("error: %v", err)
		}
		c.register(newJob("web", 1, 1000))
		c.settle(time.Second)
		c.wantRunning("web", 1)
	})
}
