package plan

import (
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// backlogs are the kinds of queue whose cost must grow linearly. Each returns the i-th job
// for a node with 4 CPUs.
var backlogs = map[string]func(i int) *berthv1.Job{
	"equal": func(i int) *berthv1.Job { return newJob(fmt.Sprint("job-", i), 1, 1000, asBatch) },
	"distinct": func(i int) *berthv1.Job {
		return newJob(fmt.Sprint("job-", i), 1, 1000, asBatch, func(j *berthv1.Job) { j.Groups[0].Tasks[0].Resources.MemoryMib += uint64(i) })
	},
	"gangs": func(i int) *berthv1.Job {
		return newJob(fmt.Sprint("job-", i), uint32(1+2*(i%2)), 1000, asBatch, asGang)
	},
	"fair": func(i int) *berthv1.Job {
		return newJob(fmt.Sprint("job-", i), 1, 1000, asBatch, in([]string{"a", "b"}[i%2]))
	},
	"quota": func(i int) *berthv1.Job {
		return newJob(fmt.Sprint("job-", i), 1, 1000, asBatch, in("limited"), func(j *berthv1.Job) { j.Groups[0].Tasks[0].Resources.MemoryMib += uint64(i) })
	},
}

// drainBacklog queues n jobs and completes one allocation at a time until none is left.
func drainBacklog(t testing.TB, n int, job func(int) *berthv1.Job) Stats {
	c := newCluster(t)
	c.loop = New(Config{Store: c.store, Proposer: instantLog{c}, Logger: slog.New(slog.DiscardHandler), Tuning: Tuning{Debounce: time.Nanosecond}})
	c.loop.load(c.store.View())
	c.fairShare(&berthv1.Namespace{Name: "a"}, &berthv1.Namespace{Name: "b"}, &berthv1.Namespace{Name: "limited", Quota: &berthv1.Quota{CpuMilli: 2000}})
	c.node("n1", 4000, 1<<20)
	var live []string
	seen := c.store.View().Revision()
	collect := func() {
		c.runUntilIdle()
		view := c.store.View()
		c.store.EachChange(seen, math.MaxInt, func(change *state.Change) {
			if change.Table != state.TableAllocs {
				return
			}
			if before, after := change.Allocs(); !before.Exists() {
				live = append(live, after.ID().String())
			}
		})
		seen = view.Revision()
	}
	for i := range n {
		if c.register(job(i)); i%50 == 0 {
			collect()
		}
	}
	for collect(); len(live) > 0; collect() {
		c.report(berthv1.Alloc_complete, live[0])
		live = live[1:]
	}
	stats := c.loop.Stats()
	if stats.Blocked > 0 || stats.Placed < uint64(n) {
		c.t.Fatalf("the backlog of %d jobs was not drained: %+v", n, stats)
	}
	return stats
}

// runUntilIdle runs the loop in the caller's goroutine until it has processed every change.
func (c *cluster) runUntilIdle() {
	for l := c.loop; ; {
		l.catchUp(time.Now())
		l.round(c.t.Context(), time.Now())
		for l.pipeline.inFlight > 0 {
			l.finishProposal(<-l.pipeline.completed)
		}
		if _, due := l.timers.next(); !due && !l.hasWork() && l.view.Revision() == c.store.View().Revision() {
			return
		}
	}
}

// Ten times as many waiting jobs take at most about ten times the evaluations, fit tests and holds.
func TestQueueCostIsLinear(t *testing.T) {
	for name, job := range backlogs {
		t.Run(name, func(t *testing.T) {
			small, large := drainBacklog(t, 60, job), drainBacklog(t, 600, job)
			t.Logf("60 jobs: %+v\n600 jobs: %+v", small, large)
			if large.Looks > 11*small.Looks || large.Tests > 12*small.Tests || large.Holds > 12*max(1, small.Holds) {
				t.Error("the cost grows faster than the queue")
			}
		})
	}
}

// Draining an old backlog refreshes only a limited number of explanations.
func TestExplanationRefreshesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.loop = New(Config{Store: c.store, Proposer: instantLog{c}, Logger: slog.New(slog.DiscardHandler), Tuning: Tuning{Debounce: time.Nanosecond}})
		c.loop.load(c.store.View())
		c.node("n1", 4000, 1<<20)
		step := func() {
			for range 3 { // the clock must advance for debounced evaluations
				time.Sleep(time.Microsecond)
				c.loop.catchUp(time.Now())
				for c.loop.round(t.Context(), time.Now()); c.loop.pipeline.inFlight > 0; {
					c.loop.finishProposal(<-c.loop.pipeline.completed)
				}
			}
		}
		for i := range 6 * refreshBurst {
			c.register(backlogs["gangs"](i))
			step()
		}
		time.Sleep(explainInterval)
		start, refreshed := time.Now(), map[*job]bool{}
		for rounds := 0; c.loop.blocked.Len() > 0; rounds++ {
			if rounds > 100*refreshBurst {
				t.Fatal("the backlog was not drained")
			}
			for a := range c.store.View().Allocs("") {
				if !a.Terminal() {
					c.report(berthv1.Alloc_complete, a.GetId())
					break
				}
			}
			step()
			for _, j := range c.loop.jobs {
				if !j.explained.Before(start) {
					refreshed[j] = true
				}
			}
		}
		if len(refreshed) == 0 || len(refreshed) > refreshBurst {
			t.Errorf("%d explanations were refreshed, want 1 to %d", len(refreshed), refreshBurst)
		}
	})
}

// BenchmarkQueue reports the CPU time per job of queueing and draining a backlog, including the FSM.
// It should not grow with the size of the backlog.
func BenchmarkQueue(b *testing.B) {
	for _, name := range slices.Sorted(maps.Keys(backlogs)) {
		for _, n := range []int{1000, 10_000} {
			b.Run(fmt.Sprint(name, "/", n), func(b *testing.B) {
				start := cpuTime()
				for b.Loop() {
					drainBacklog(b, n, backlogs[name])
				}
				b.ReportMetric(float64((cpuTime()-start).Microseconds())/float64(b.N*n), "cpu-us/job")
			})
		}
	}
}
