package bench

import (
	"slices"
	"time"
)

// Meter takes the measurements, so that this package reads no clock.
type Meter struct {
	// CPU returns the thread's CPU time. The caller must lock the goroutine to its thread.
	CPU func() time.Duration
	// Mallocs returns the number of heap allocations so far.
	Mallocs func() uint64
	// Heap returns the live bytes after a garbage collection.
	Heap func() uint64
}

// measurements accumulates the measurements of a contender.
type measurements struct {
	placeCPU, releaseCPU time.Duration
	placed, released     int // instances covered by placeCPU and releaseCPU
	single               []int32
	mallocs              uint64
	counted              int // placements covered by mallocs, each paired with a release
	mismatches, compared int
	asks, unplaced       int
}

// overhead returns the cost of one clock reading, which is subtracted from measurements.
func overhead(cpu func() time.Duration) time.Duration {
	least := time.Hour
	for range 1000 {
		start := cpu()
		least = min(least, cpu()-start)
	}
	return least
}

// quantile returns a quantile of the individually timed placements in nanoseconds, or 0 if none
// was timed.
func (f *measurements) quantile(q float64) float64 {
	if len(f.single) == 0 {
		return 0
	}
	slices.Sort(f.single)
	return float64(f.single[min(int(q*float64(len(f.single))), len(f.single)-1)])
}
