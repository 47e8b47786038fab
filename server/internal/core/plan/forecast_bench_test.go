package plan

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/berthd/berth/internal/workload/runtimes"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// withLongQueue runs a loop with 200 full nodes and 10,000 waiting jobs, of which a tenth are gangs.
// One small node stays free.
func withLongQueue(b *testing.B, run func(*cluster)) {
	c, random := newCluster(b), rand.New(rand.NewPCG(1, 0))
	c.node("small", 1000, 4000)
	for i := range 200 {
		c.node(fmt.Sprint("n", i), 16_000, 16_000)
	}
	c.loop = New(Config{Store: c.store, Proposer: instantLog{c}, Logger: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(b.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { _ = c.loop.Run(ctx) })
	for i := 0; c.loop.Stats().Blocked < 10_000; i++ {
		size := [][2]uint32{{1, 2}, {1, 2}, {1, 2}, {1, 2}, {1, 2}, {1, 4}, {1, 4}, {1, 8}, {1, 16}, {4, 16}}[random.IntN(10)]
		job := newJob(fmt.Sprint("job-", i), size[0], 1000*size[1], asBatch, limitedTo(time.Hour+time.Duration(random.Int64N(int64(8*time.Hour)))))
		job.Groups[0].Gang = size[0] > 1
		if c.register(job); i%50 == 0 {
			_ = c.loop.inbox.call(ctx, &request{run: func(time.Time) {}}) // lets the loop catch up
		}
	}
	run(c)
}

// finishedEarly returns a history in which a job used a third of its limit. The expected starts then
// need a simulation of their own.
func (c *cluster) finishedEarly() []runtimes.Sample {
	kind := runtimes.KindOf(c.job("job-0"), c.store.View().NamespaceID("default"), "")
	return []runtimes.Sample{{Kind: kind, RunTime: kind.Limit / 3}}
}

// BenchmarkForecast measures one forecast of 10,000 waiting jobs.
func BenchmarkForecast(b *testing.B) {
	withLongQueue(b, func(c *cluster) {
		var s *snapshot
		var inLoop time.Duration
		_ = c.loop.inbox.call(b.Context(), &request{run: func(now time.Time) {
			began := time.Now()
			s, inLoop = c.loop.snapshot(now), time.Since(began)
		}})
		var starts map[jobKey]startTimes
		before := cpuTime()
		for b.Loop() {
			starts = newModel(s, c.finishedEarly()).forecast(b.Context(), nil)
		}
		bounded := 0
		for _, times := range starts {
			if !times.by.IsZero() {
				bounded++
			}
		}
		b.ReportMetric((cpuTime()-before).Seconds()*1000/float64(b.N), "cpu-ms/op")
		b.ReportMetric(inLoop.Seconds()*1000, "in-loop-ms")
		b.ReportMetric(100*float64(len(starts))/float64(len(s.waiting)), "expected-%")
		b.ReportMetric(100*float64(bounded)/float64(len(s.waiting)), "start-by-%")
	})
}

// BenchmarkRateWhileForecasting compares how many small jobs the loop runs while a client reads a
// queue of 10,000 jobs every second, with and without start times. Each takes a minute.
func BenchmarkRateWhileForecasting(b *testing.B) {
	withLongQueue(b, func(c *cluster) {
		f := c.forecaster(new(c.finishedEarly()))
		var with, without int
		for b.Loop() {
			without += c.runSmallJobs(30*time.Second, c.loop.Queue)
			with += c.runSmallJobs(time.Minute, f.Queue)
			without += c.runSmallJobs(30*time.Second, c.loop.Queue)
		}
		b.ReportMetric(float64(with)/float64(without), "x-without")
	})
}

// runSmallJobs runs and purges one small job after another, and returns their number.
func (c *cluster) runSmallJobs(d time.Duration, poll func(context.Context) (*berthv1.Queue, error)) (jobs int) {
	ctx, cancel := context.WithTimeout(c.t.Context(), d)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		for tick := time.Tick(time.Second); ctx.Err() == nil; <-tick {
			_, _ = poll(ctx) // it fails only when the time is up
		}
	})
	for ; ctx.Err() == nil; jobs++ {
		name := c.id("churn")
		c.register(newJob(name, 1, 10, asBatch))
		for placed := false; !placed; {
			watch := c.store.Watch(state.Topic{Table: state.TableAllocs})
			if placed = len(c.allocs(name)) > 0; !placed {
				<-watch.C
			}
			watch.Close()
		}
		c.report(berthv1.Alloc_complete, c.allocs(name)[0].GetId())
		c.stop(name, true)
	}
	return jobs
}
