package bench

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Quantiles are in milliseconds.
type Quantiles struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
}

// tracker records when jobs were submitted, and how long each of their allocations took to reach
// one stage.
type tracker struct {
	mu          sync.Mutex
	submitTimes map[string]time.Time // by job
	counts      map[string]int       // by job
	delays      []latency
	total       int // number of allocations in delays
	newest      time.Time
	target      int
	reached     chan struct{}
}

// latency is the delay of a batch of allocations.
type latency struct {
	time.Duration
	n int
}

func newTracker() *tracker {
	return &tracker{submitTimes: map[string]time.Time{}, counts: map[string]int{}}
}

func (t *tracker) recordSubmit(job string, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.submitTimes[job] = at
}

func (t *tracker) add(job string, n int, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(job, n, at)
}

// addAll records the counts by job, and clears the map.
func (t *tracker) addAll(counts map[string]int, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for job, n := range counts {
		t.addLocked(job, n, at)
	}
	clear(counts)
}

// setTotal records that n allocations of a job have arrived, including those already counted.
func (t *tracker) setTotal(job string, n int, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(job, n-t.counts[job], at)
}

func (t *tracker) addLocked(job string, n int, at time.Time) {
	if n <= 0 {
		return
	}
	t.counts[job] += n
	t.total += n
	t.delays = append(t.delays, latency{at.Sub(t.submitTimes[job]), n})
	if at.After(t.newest) {
		t.newest = at
	}
	if t.reached != nil && t.total >= t.target {
		close(t.reached)
		t.reached = nil
	}
}

func (t *tracker) count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.total
}

// mark returns the position at which the next measurement starts.
func (t *tracker) mark() int { return t.count() }

func (t *tracker) last() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.newest
}

// wait waits until n allocations have arrived. It supports one caller at a time.
func (t *tracker) wait(ctx context.Context, n int) error {
	t.mu.Lock()
	if t.total >= n {
		t.mu.Unlock()
		return nil
	}
	reached := make(chan struct{})
	t.target, t.reached = n, reached
	t.mu.Unlock()
	select {
	case <-reached:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t *tracker) quantiles() Quantiles { return t.quantilesFrom(0) }

// quantilesFrom returns the quantiles of the arrivals from position n on.
func (t *tracker) quantilesFrom(n int) Quantiles {
	t.mu.Lock()
	defer t.mu.Unlock()
	delays := make([]time.Duration, 0, max(t.total-n, 0))
	for _, d := range t.delays {
		skipped := min(n, d.n)
		n -= skipped
		delays = append(delays, slices.Repeat([]time.Duration{d.Duration}, d.n-skipped)...)
	}
	return quantiles(delays)
}

// quantiles returns the median and 99th percentile of delays, which it sorts in place.
func quantiles(delays []time.Duration) Quantiles {
	if len(delays) == 0 {
		return Quantiles{}
	}
	slices.Sort(delays)
	at := func(q float64) float64 {
		return float64(delays[min(int(q*float64(len(delays))), len(delays)-1)].Microseconds()) / 1000
	}
	return Quantiles{P50: at(0.50), P99: at(0.99)}
}
