package besteffort

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// amounts is CPU in millicores and memory in MiB.
type amounts struct{ cpu, memory int64 }

func (a amounts) plus(b amounts) amounts  { return amounts{a.cpu + b.cpu, a.memory + b.memory} }
func (a amounts) minus(b amounts) amounts { return amounts{a.cpu - b.cpu, a.memory - b.memory} }
func (a amounts) max(b amounts) amounts   { return amounts{max(a.cpu, b.cpu), max(a.memory, b.memory)} }

// reading is one measurement of the node.
type reading struct {
	allocs []Alloc
	// samples lacks the allocations that could not be measured.
	samples    map[string]*berthv1.AllocSample
	sharedCPUs int
	// memoryMiB is the grantable memory. availableMiB is the host's available memory, or negative if unknown.
	memoryMiB, availableMiB int64
}

// victim is a best-effort allocation that can be evicted.
type victim struct {
	Alloc
	granted, used amounts
}

// load is a reading in totals. CPU covers only the shared CPUs.
type load struct {
	// others is the measured use of other work.
	others amounts
	// expected is like others, but includes the reservations of allocations that are new or not measured.
	expected amounts
	// work is the best-effort work that is not evicted yet. granted and used are its totals.
	work          []victim
	granted, used amounts
	// exclusive is the reason why the node cannot run any best-effort work, or "".
	exclusive string
}

// load sums up the reading. An allocation is new until it has run for warmup.
func (r *reading) load(warmup time.Duration) *load {
	l, bestEffortMiB := &load{}, int64(0)
	if r.sharedCPUs == 0 {
		l.exclusive = "all of the node's CPUs are exclusive or reserved"
	}
	for _, a := range r.allocs {
		sample := r.samples[a.GetId()]
		used := amounts{int64(sample.GetCpuMilli()), int64(sample.GetMemoryMib())}
		if grant := a.GetAssignment().GetBestEffort(); grant != nil {
			if bestEffortMiB += used.memory; sample == nil { // its memory must not count as that of other work
				bestEffortMiB += int64(grant.GetMemoryMib())
			}
			if !a.Evicted {
				v := victim{a, amounts{int64(grant.GetCpuMilli()), int64(grant.GetMemoryMib())}, used}
				l.work, l.granted, l.used = append(l.work, v), l.granted.plus(v.granted), l.used.plus(used)
			}
			continue
		}
		if a.GetAssignment().GetWholeNode() {
			l.exclusive = "another job has the whole node"
		}
		reserved, exclusive := reservation(a.GetAssignment())
		used.cpu = max(used.cpu-exclusive, min(used.cpu, reserved.cpu))
		l.others = l.others.plus(used)
		if sample == nil || time.Duration(sample.GetUptimeSeconds())*time.Second < warmup {
			used = used.max(reserved)
		}
		l.expected = l.expected.plus(used)
	}
	if r.availableMiB >= 0 { // programs outside Berth may exceed the host's reservation
		l.others.memory = max(l.others.memory, r.memoryMiB-r.availableMiB-bestEffortMiB)
	}
	return l
}

// pop removes the first allocation from work, and returns its ID.
func (l *load) pop() string {
	v := l.work[0]
	l.work, l.granted, l.used = l.work[1:], l.granted.minus(v.granted), l.used.minus(v.used)
	return v.GetId()
}

// reservation returns a grant's shared CPU and memory, and the millicores of its exclusive CPUs.
func reservation(a *berthv1.Assignment) (shared amounts, exclusiveMilli int64) {
	for _, t := range a.GetTasks() {
		for _, c := range t.GetCells() {
			cpus, _ := topology.ParseCPUSet(c.GetCpus()) // the servers have validated it
			shared, exclusiveMilli = shared.plus(amounts{int64(c.GetCpuMilli()), int64(c.GetMemoryMib())}), exclusiveMilli+1000*int64(cpus.Count())
		}
	}
	return shared, exclusiveMilli
}

// peakBuckets is the number of parts in which a window expires.
const peakBuckets = 10

// peaks tracks the highest amounts in a sliding window.
type peaks []peak

type peak struct {
	start time.Time
	amounts
}

// add records a measurement, and returns the highest amounts in the window.
func (p *peaks) add(now time.Time, window time.Duration, a amounts) (highest amounts) {
	width := window / peakBuckets
	*p = slices.DeleteFunc(*p, func(b peak) bool { return now.Sub(b.start) > window+width })
	if n := len(*p); n > 0 && now.Sub((*p)[n-1].start) < width {
		(*p)[n-1].amounts = (*p)[n-1].max(a)
	} else {
		*p = append(*p, peak{now, a})
	}
	for _, b := range *p {
		highest = highest.max(b.amounts)
	}
	return highest
}
