package telemetry

import (
	"iter"
	"time"
)

// ringMinutes is how far back a ring goes.
const ringMinutes = 60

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

// sumStorage is the used space of a volume.
const sumStorage = sumMemory

// bucket holds the integrals of rates and levels over one step, in units times seconds.
type bucket struct {
	sums [sumCount]float32
	// seconds is the part of the step that has measurements.
	seconds    float32
	peakMemory uint32 // of one instance, in MiB
}

func (b bucket) plus(o bucket) bucket {
	for i, v := range o.sums {
		b.sums[i] += v
	}
	b.seconds, b.peakMemory = b.seconds+o.seconds, max(b.peakMemory, o.peakMemory)
	return b
}

// mean returns a sum per reporter.
func (b bucket) mean(sum int) float64 { return float64(b.sums[sum] / b.sums[sumReporters]) }

// ring holds the buckets of consecutive minutes. It grows on demand.
type ring struct {
	newest  int64 // number of the last bucket, in minutes since the epoch
	buckets []bucket
}

// at returns a bucket, or nil if it is too old.
func (r *ring) at(number int64) *bucket {
	if len(r.buckets) == 0 || number-r.newest >= ringMinutes {
		r.newest, r.buckets = number-1, nil
	}
	for ; r.newest < number; r.newest++ {
		if len(r.buckets) == ringMinutes {
			r.buckets = r.buckets[:copy(r.buckets, r.buckets[1:])]
		}
		r.buckets = append(r.buckets, bucket{})
	}
	age := r.newest - number
	if age >= ringMinutes {
		return nil
	}
	for age >= int64(len(r.buckets)) { // another node has already reported on a later minute
		r.buckets = append([]bucket{{}}, r.buckets...)
	}
	return &r.buckets[int64(len(r.buckets))-1-age]
}

// add records values that held for the period before now, and splits them among the buckets. Earlier
// reports have covered the time until last.
func (r *ring) add(now, last time.Time, period time.Duration, values bucket) {
	const step = int64(time.Minute)
	end := now.UnixNano()
	uncovered := end - int64(min(now.Sub(last), period))
	for from := end - int64(period); from < end; {
		to := min(end, (from/step+1)*step)
		if b := r.at(from / step); b != nil {
			seconds := float32(time.Duration(to - from).Seconds())
			for i, v := range values.sums {
				b.sums[i] += v * seconds
			}
			b.seconds += float32(time.Duration(max(0, to-max(from, uncovered))).Seconds())
			b.peakMemory = max(b.peakMemory, values.peakMemory)
		}
		from = to
	}
}

// all returns the buckets that have data, oldest first, with their starts.
func (r ring) all() iter.Seq2[time.Time, bucket] {
	return func(yield func(time.Time, bucket) bool) {
		for i, b := range r.buckets {
			if b.sums[sumReporters] > 0 && !yield(time.Unix((r.newest-int64(len(r.buckets)-1-i))*60, 0), b) {
				return
			}
		}
	}
}

// history is the part of a time series that is not yet in the archive.
type history struct {
	jobCreated uint64 // create_revision of a group's job
	last       time.Time
	unsaved    ring
}

// add records values that held for the period before now.
func (h *history) add(now time.Time, period time.Duration, values bucket) {
	h.unsaved.add(now, h.last, period, values)
	h.last = now
}

// nodeHistory adds a node's use in this term, on which the scheduler relies.
type nodeHistory struct {
	history
	first  time.Time
	recent ring
	// latest is the last sample, which is current until expires.
	latest  Use
	expires time.Time
}
