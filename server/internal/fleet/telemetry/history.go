package telemetry

import (
	"time"
)

// Retention is how far back the history goes.
const Retention = 24 * time.Hour

// tiers lists the resolutions of a history, finest first.
var tiers = [...]struct {
	step    time.Duration
	buckets int
}{{time.Minute, 60}, {30 * time.Minute, 48}}

// The sums of a node or a group.
const (
	sumReporters = iota
	sumCPU
	sumMemory
	sumGPU
	sumGPUReporters
	sumCount
)

// The sums of a service. sumReporters counts replicas.
const (
	sumRequests = iota + 1
	sumFinished
	sumErrors
	sumLatency
)

// bucket holds the integrals of rates and levels over one step, in units times seconds.
type bucket struct {
	sums       [sumCount]float32
	peakMemory uint32 // of one instance, in MiB
}

// ring holds consecutive buckets. It grows on demand, because most batch jobs are short.
type ring struct {
	newest  int64 // number of the last bucket, in steps since the epoch
	buckets []bucket
}

// at returns a bucket, or nil if it has been evicted.
func (r *ring) at(number int64, limit int) *bucket {
	if len(r.buckets) == 0 || number-r.newest >= int64(limit) {
		r.newest, r.buckets = number-1, nil
	}
	for ; r.newest < number; r.newest++ {
		if len(r.buckets) == limit {
			r.buckets = r.buckets[:copy(r.buckets, r.buckets[1:])]
		}
		r.buckets = append(r.buckets, bucket{})
	}
	if i := int64(len(r.buckets)) - 1 - (r.newest - number); i >= 0 {
		return &r.buckets[i]
	}
	return nil
}

// history is a time series of at most 3 KiB.
type history struct {
	jobCreated  uint64 // create_revision of a group's job
	first, last time.Time
	rings       [len(tiers)]ring
	// latest is a node's last sample, which is current until expires.
	latest  Use
	expires time.Time
}

// add records values that held for the period before now, and splits them among the buckets.
func (h *history) add(now time.Time, period time.Duration, values bucket) {
	if h.last = now; h.first.IsZero() {
		h.first = now.Add(-period)
	}
	for t, tier := range tiers {
		step, end := int64(tier.step), now.UnixNano()
		for from := end - int64(period); from < end; {
			to := min(end, (from/step+1)*step)
			if b := h.rings[t].at(from/step, tier.buckets); b != nil {
				seconds := float32(to-from) / float32(time.Second)
				for i, v := range values.sums {
					b.sums[i] += v * seconds
				}
				b.peakMemory = max(b.peakMemory, values.peakMemory)
			}
			from = to
		}
	}
}

// each visits the buckets of a tier that have data and overlap the window before now, oldest first.
// seconds is the part of the step in which the series was observed.
func (h *history) each(t int, now time.Time, window time.Duration, visit func(start time.Time, seconds float64, b *bucket)) {
	if h == nil {
		return
	}
	r, step := &h.rings[t], tiers[t].step
	for i := range r.buckets {
		start := time.Unix(0, (r.newest-int64(len(r.buckets)-1-i))*int64(step))
		observed := step - max(0, h.first.Sub(start)) - max(0, start.Add(step).Sub(h.last))
		if b := &r.buckets[i]; b.sums[sumReporters] > 0 && observed > 0 && now.Sub(start.Add(step)) < window {
			visit(start, observed.Seconds(), b)
		}
	}
}
