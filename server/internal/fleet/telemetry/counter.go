package telemetry

import (
	"math"
	"slices"
	"time"
)

// maxCheckpoints limits the memory of a counter to 1 KiB.
const maxCheckpoints = 32

// Counts describes finished requests.
type Counts struct {
	Requests, Errors uint64
	// Latency is the sum of the response times.
	Latency time.Duration
}

// Plus returns the sum of c and o.
func (c Counts) Plus(o Counts) Counts {
	return Counts{c.Requests + o.Requests, c.Errors + o.Errors, c.Latency + o.Latency}
}

// counter is a running total with checkpoints, whose spacing grows with their age.
type counter struct {
	total       Counts
	last        time.Time
	checkpoints []checkpoint // oldest first
}

// checkpoint is the total before the report that arrived at a time.
type checkpoint struct {
	at    int64 // Unix time in ns
	total Counts
}

func (c *counter) add(now time.Time, counts Counts) {
	at := now.UnixNano()
	if len(c.checkpoints) == maxCheckpoints {
		// Drop the checkpoint that leaves the smallest gap for its age.
		drop, smallest := 1, math.Inf(1)
		for i := 1; i < len(c.checkpoints)-1; i++ {
			before, after := c.checkpoints[i-1].at, c.checkpoints[i+1].at
			if gap := float64(after-before) / float64(at-before+1); gap < smallest {
				drop, smallest = i, gap
			}
		}
		c.checkpoints = slices.Delete(c.checkpoints, drop, drop+1)
	}
	c.checkpoints = append(c.checkpoints, checkpoint{at, c.total})
	c.total, c.last = c.total.Plus(counts), now
}

// since returns the growth from the first checkpoint after t.
func (c *counter) since(t time.Time) Counts {
	for _, p := range c.checkpoints {
		if time.Unix(0, p.at).After(t) {
			return Counts{c.total.Requests - p.total.Requests, c.total.Errors - p.total.Errors, c.total.Latency - p.total.Latency}
		}
	}
	return Counts{}
}
