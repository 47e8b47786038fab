package plan

import (
	"fmt"
	"testing"
	"time"
)

func TestSmallJobDoesNotWaitForLargeOnes(t *testing.T) {
	var q readyQueue
	large := make([]*job, 100)
	for i := range large {
		large[i] = &job{key: jobKey{"default", fmt.Sprint("large", i)}, work: &work{}}
		q.push(large[i])
	}
	small := &job{key: jobKey{"default", "small"}}
	q.push(small)
	if got := q.next(true); got != small {
		t.Errorf("%s ran before the small job", got.key.name)
	}
	if got := q.next(true); got != large[0] {
		t.Errorf("then %v", got)
	}
	q.push(large[0])
	for range 1000 { // an endless stream of small jobs does not starve the large ones
		q.push(&job{})
	}
	started := map[*job]bool{}
	for range 100 * (maxOvertakes + 1) {
		if j := q.next(true); j.work != nil {
			started[j] = true
		}
	}
	if len(started) != len(large) {
		t.Errorf("%d of %d large jobs continued", len(started), len(large))
	}
	for q.next(true) != nil {
	}
	if q.len() != 0 {
		t.Error("the queue is not empty")
	}
}

// The instances in flight are limited, which bounds the wait of a new job.
func TestSmallJobUnderLoadIsPlacedSoon(t *testing.T) {
	withLoop(t, func(c *cluster) {
		until := func(ok func() bool) {
			t.Helper()
			for range 5000 {
				if ok() {
					return
				}
				time.Sleep(time.Millisecond)
			}
			t.Fatal("the small job was never placed")
		}
		for i := range 20 {
			c.node(fmt.Sprint("n", i), 100000, 10000000)
		}
		c.register(newJob("large", 30000, 10))
		until(func() bool { return c.store.View().AllocCount() > 1000 })
		c.register(newJob("small", 1, 10))
		arrived := c.store.View().Revision()
		until(func() bool { return len(c.allocs("small")) > 0 })
		placed, between := c.allocs("small")[0].GetCreateRevision(), 0
		for a := range c.store.View().AllocRowsByJob("default", "large") {
			if a.CreateRevision() > arrived && a.CreateRevision() < placed {
				between++
			}
		}
		// The small job waits only for the instances that were already in flight.
		if tuning := c.loop.cfg.Tuning; between > tuning.Aloft {
			t.Errorf("%d instances of the large job were placed before the small one", between)
		}
	})
}

// First slices have their own allowance, and do not wait for the entries of large jobs.
func TestFirstSlicesBypassInFlightLimit(t *testing.T) {
	l := New(Config{})
	l.jobs = map[jobKey]*job{}
	l.push(&job{key: jobKey{"default", "large"}, work: &work{}})
	l.pipeline.placements = l.cfg.Tuning.Aloft
	if l.hasWork() || l.next(0) != nil {
		t.Error("a large job continued above the in-flight limit")
	}
	small := &job{key: jobKey{"default", "small"}}
	l.push(small)
	if !l.hasWork() || l.next(0) != small {
		t.Error("the small job waits")
	}
	l.push(small)
	if l.next(l.cfg.Tuning.Round) != nil {
		t.Error("first slices are unlimited")
	}
	l.pipeline.placements = 0
	if j := l.next(0); j != small {
		t.Errorf("got %v, want the small job first", j)
	}
	if j := l.next(0); j == nil || j == small {
		t.Error("the large job does not continue below the limit")
	}
}
