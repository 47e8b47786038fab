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
	mu      sync.Mutex
	since   map[string]time.Time // by job
	counts  map[string]int       // by job
	delays  []latency
	counted int // number of allocations in delays
	newest  time.Time
	target  int
	reached chan struct{}
}

// latency is the delay of a batch of allocations.
type latency struct {
	time.Duration
	n int
}

func newTracker() *tracker { return &tracker{since: map[string]time.Time{}, counts: map[string]int{}} }

func (t *tracker) submitted(job string, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since[job] = at
}

func (t *tracker) add(job string, n int, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(job, n, at)
}

// addAll records the counts by job, and clears the map.
func (t *tracker) addAll(counted map[string]int, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for job, n := range counted {
		t.addLocked(job, n, at)
	}
	clear(counted)
}

// reach records that n allocations of a job have arrived in total, including known ones.
func (t *tracker) reach(job string, n int, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(job, n-t.counts[job], at)
}

func (t *tracker) addLocked(job string, n int, at time.Time) {
	if n <= 0 {
		return
	}
	t.counts[job] += n
	t.counted += n
	t.delays = append(t.delays, latency{at.Sub(t.since[job]), n})
	if at.After(t.newest) {
		t.newest = at
	}
	if t.reached != nil && t.counted >= t.target {
		close(t.reached)
		t.reached = nil
	}
}

func (t *tracker) count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counted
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
	if t.counted >= n {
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
	delays := make([]time.Duration, 0, max(t.counted-n, 0))
	for _, d := range t.delays {
		passed := min(n, d.n)
		n -= passed
		delays = append(delays, slices.Repeat([]time.Duration{d.Duration}, d.n-passed)...)
	}
	return quantiles(delays)
}

// quantiles sorts the delays.
func quantiles(sorted []time.Duration) Quantiles {
	if len(sorted) == 0 {
		return Quantiles{}
	}
	slices.Sort(sorted)
	at := func(q float64) float64 {
		return float64(sorted[min(int(q*float64(len(sorted))), len(sorted)-1)].Microseconds()) / 1000
	}
	return Quantiles{P50: at(0.50), P99: at(0.99)}
}
