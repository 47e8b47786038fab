package besteffort

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// leastMilli is the lowest CPU limit of an allocation. A task that holds a lock in the kernel must be
// able to release it.
const leastMilli = 50

// policy is a BestEffortPolicy with its defaults.
type policy struct {
	cpu, memory, cache, bandwidth int64 // percentages
	window, evictAfter            time.Duration
}

// withDefaults returns the given policy, or the default one for work that has outlived its policy.
func withDefaults(p *berthv1.BestEffortPolicy) policy {
	d := fleetkind.NodePool.Example.GetBestEffort()
	return policy{
		cpu: int64(cmp.Or(p.GetCpuPercent(), d.GetCpuPercent())), memory: int64(cmp.Or(p.GetMemoryPercent(), d.GetMemoryPercent())),
		cache: int64(cmp.Or(p.GetCachePercent(), d.GetCachePercent())), bandwidth: int64(cmp.Or(p.GetMemoryBandwidthPercent(), d.GetMemoryBandwidthPercent())),
		window: cmp.Or(p.GetWindow(), d.GetWindow()).AsDuration(), evictAfter: cmp.Or(p.GetEvictAfter(), d.GetEvictAfter()).AsDuration(),
	}
}

// cause is the resource for which an allocation is evicted.
type cause string

const (
	causeCPU    cause = "cpu"
	causeMemory cause = "memory"
	causeNode   cause = "node"
)

// The values of BestEffortOffer.throttled.
const (
	throttledCPU    = "other work is busy on the CPUs"
	throttledMemory = "the node is short of memory"
)

type eviction struct {
	id, reason string
	cause      cause
	kill       bool
}

// decision is the result of one step.
type decision struct {
	offer         *berthv1.BestEffortOffer
	granted, used amounts // of best-effort work
	// limits has the CPU limit of each best-effort allocation that stays; 0 means none.
	limits    map[string]uint32
	evictions []eviction
}

// decider holds the history on which decisions depend. It does no I/O.
type decider struct {
	peaks peaks
	// cpu is the CPU use of other work. It rises immediately and decays.
	cpu  int64
	busy bool
	// cpuShort and memoryShort are when the current shortages began, or zero.
	cpuShort, memoryShort time.Time
}

func (x *decider) decide(p policy, r *reading, now time.Time) *decision {
	l := r.load(p.window / 10)
	limit := amounts{cpu: 1000 * int64(r.sharedCPUs) * p.cpu / 100, memory: r.memoryMiB * p.memory / 100}
	peak := x.peaks.add(now, p.window, l.others).max(l.expected)
	d := &decision{offer: &berthv1.BestEffortOffer{}, granted: l.granted, used: l.used, limits: map[string]uint32{}}
	if l.exclusive != "" {
		for _, g := range l.work {
			d.evictions = append(d.evictions, eviction{id: g.GetId(), reason: l.exclusive, cause: causeNode, kill: r.sharedCPUs == 0})
		}
		return d
	}
	d.offer.CpuMilli, d.offer.MemoryMib = uint32(max(limit.cpu-peak.cpu, 0)), uint64(max(limit.memory-peak.memory, 0))
	slices.SortFunc(l.work, func(a, b victim) int { // the first to be evicted first
		return cmp.Or(cmp.Compare(a.Priority, b.Priority), cmp.Compare(b.GetCreateRevision(), a.GetCreateRevision()), cmp.Compare(b.GetIndex(), a.GetIndex()))
	})
	short := x.reclaimMemory(d, l, p, limit.memory, r.memoryMiB, now)
	x.cpu = max(l.others.cpu, (3*x.cpu+l.others.cpu)/4)
	budget := max(limit.cpu-x.cpu, 0)
	x.reclaimCPU(d, l, p, budget, now)
	threshold := int64(50) // percent of the limit
	if x.busy {
		threshold = 40
	}
	x.busy = l.granted.cpu > budget || 100*x.cpu > threshold*limit.cpu
	for _, g := range l.work {
		switch {
		case short: // stops the growth
			d.limits[g.GetId()], d.offer.Throttled = leastMilli, throttledMemory
		case x.busy:
			d.limits[g.GetId()], d.offer.Throttled = uint32(max(budget*g.granted.cpu/max(l.granted.cpu, 1), leastMilli)), throttledCPU
		default:
			d.limits[g.GetId()] = 0
		}
	}
	return d
}

// lasted updates the start of a shortage, and reports whether the shortage has lasted for d.
func lasted(since *time.Time, short bool, now time.Time, d time.Duration) bool {
	if !short {
		*since = time.Time{}
	} else if since.IsZero() {
		*since = now
	}
	return short && now.Sub(*since) >= d
}

// reclaimMemory evicts work if the use has exceeded the limit for too long, or has taken half of
// the memory above the limit. It reports whether the use still exceeds the limit.
func (x *decider) reclaimMemory(d *decision, l *load, p policy, limit, total int64, now time.Time) (short bool) {
	excess := func() int64 { return l.others.memory + l.used.memory - limit }
	critical := excess() > (total-limit)/2
	if lasted(&x.memoryShort, excess() > 0 && len(l.work) > 0, now, p.evictAfter) || critical {
		reason := fmt.Sprintf("other work uses %d MiB of the %d MiB that the node allows", l.others.memory, limit)
		if critical {
			reason += fmt.Sprintf("; all work uses %d of %d MiB, which is too much to wait for evict_after", limit+excess(), total)
		}
		for len(l.work) > 0 && excess() > 0 {
			d.evictions = append(d.evictions, eviction{id: l.pop(), reason: reason, cause: causeMemory, kill: critical})
		}
		x.memoryShort = time.Time{}
	}
	return excess() > 0
}

// reclaimCPU evicts work that has had less than half of its grant for too long, until the rest has all of it.
func (x *decider) reclaimCPU(d *decision, l *load, p policy, budget int64, now time.Time) {
	if !lasted(&x.cpuShort, l.granted.cpu > 2*budget, now, p.evictAfter) {
		return
	}
	reason := fmt.Sprintf("other work leaves %dm of CPU, but best-effort work needs %dm", budget, l.granted.cpu)
	for len(l.work) > 0 && l.granted.cpu > budget {
		d.evictions = append(d.evictions, eviction{id: l.pop(), reason: reason, cause: causeCPU})
	}
	x.cpuShort = time.Time{}
}
