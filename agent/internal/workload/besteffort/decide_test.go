package besteffort

import (
	"fmt"
	"slices"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// node has 10 shared CPUs and 10,000 MiB, all reserved by a service. The default policy allows 9 CPUs
// and 8,000 MiB.
type node struct {
	*testing.T
	reading
	decider
	now time.Time
}

func newNode(t *testing.T) *node {
	n := &node{T: t, now: time.Unix(1, 0), reading: reading{samples: map[string]*berthv1.AllocSample{}, sharedCPUs: 10, memoryMiB: 10_000, availableMiB: -1}}
	n.reserve("service", &berthv1.CellGrant{CpuMilli: 10_000, MemoryMib: 10_000})
	n.use("service", 1000, 2000)
	return n
}

func (n *node) reserve(id string, grant *berthv1.CellGrant) {
	n.allocs = append(n.allocs, Alloc{Alloc: &berthv1.Alloc{Id: id, Assignment: &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Cells: []*berthv1.CellGrant{grant}}}}}})
}

// lend adds best-effort work that uses its grant of 2 CPUs and 1,500 MiB.
func (n *node) lend(id string, priority uint32) {
	grant := &berthv1.Assignment{BestEffort: &berthv1.BestEffortGrant{CpuMilli: 2000, MemoryMib: 1500}}
	n.allocs = append(n.allocs, Alloc{Alloc: &berthv1.Alloc{Id: id, CreateRevision: uint64(len(n.allocs)), Assignment: grant}, Priority: priority})
	n.use(id, 2000, 1500)
}

func (n *node) use(id string, milli uint32, mib uint64) {
	n.samples[id] = &berthv1.AllocSample{CpuMilli: milli, MemoryMib: mib, UptimeSeconds: 3600}
}

// run steps once a second, and returns the last decision and all evictions.
func (n *node) run(seconds int) (d *decision, evicted []string) {
	for range seconds {
		n.now = n.now.Add(time.Second)
		d = n.decide(withDefaults(nil), &n.reading, n.now)
		for _, e := range d.evictions {
			evicted = append(evicted, fmt.Sprint(e.id, " ", e.cause, " ", e.kill))
			n.allocs[slices.IndexFunc(n.allocs, func(a Alloc) bool { return a.GetId() == e.id })].Evicted = true
		}
	}
	return d, evicted
}

func (n *node) wantOffer(seconds int, milli uint32, mib uint64) {
	n.Helper()
	if d, _ := n.run(seconds); d.offer.GetCpuMilli() != milli || d.offer.GetMemoryMib() != mib {
		n.Errorf("the offer is %v, want %dm and %d MiB", d.offer, milli, mib)
	}
}

func (n *node) want(seconds int, limit uint32, throttled string, evictions ...string) {
	n.Helper()
	if d, evicted := n.run(seconds); d.limits["a"] != limit || d.offer.GetThrottled() != throttled || !slices.Equal(evicted, evictions) {
		n.Errorf("limit %d (%q), evicted %q; want %d (%q), %q", d.limits["a"], d.offer.GetThrottled(), evicted, limit, throttled, evictions)
	}
}

func TestOfferExcludesThePeak(t *testing.T) {
	n := newNode(t)
	n.lend("a", 50)
	n.wantOffer(1, 8000, 6000)
	n.use("service", 4000, 3000)
	n.wantOffer(1, 5000, 5000)
	n.use("service", 1000, 2000)
	n.wantOffer(290, 5000, 5000)
	n.wantOffer(60, 8000, 6000)
}

func TestOfferExcludesUnknownAndExclusiveUse(t *testing.T) {
	n := newNode(t)
	n.reserve("pinned", &berthv1.CellGrant{Cpus: "10-13", MemoryMib: 500})
	n.use("pinned", 4000, 100)
	n.wantOffer(1, 8000, 5900)
	n.reserve("new", &berthv1.CellGrant{CpuMilli: 3000, MemoryMib: 900})
	n.wantOffer(1, 5000, 5000)
	n.samples["new"] = &berthv1.AllocSample{UptimeSeconds: 29}
	n.wantOffer(1, 5000, 5000)
	n.samples["new"].UptimeSeconds = 30
	n.wantOffer(1, 8000, 5900)
	n.availableMiB = 3000 // a program outside Berth
	n.wantOffer(1, 8000, 1000)
}

func TestCPUIsThrottledAndThenReclaimed(t *testing.T) {
	n := newNode(t)
	n.lend("low", 10)
	n.lend("a", 50)
	n.lend("young", 50)
	n.want(60, 0, "")
	n.use("service", 6000, 2000)
	n.want(600, 1000, throttledCPU)
	n.use("service", 6900, 2000)
	n.want(30, 700, throttledCPU)
	n.want(1, 2100, throttledCPU, "low cpu false", "young cpu false")
	n.use("service", 1000, 2000)
	n.want(10, 0, "")
}

func TestMemoryIsThrottledAndThenReclaimed(t *testing.T) {
	n := newNode(t)
	n.lend("a", 50)
	n.lend("b", 50)
	n.lend("c", 50)
	n.use("service", 1000, 4000)
	n.want(30, leastMilli, throttledMemory)
	n.want(1, 0, "", "c memory false")
	n.want(60, 0, "") // the memory of c is about to be free
	n.use("service", 1000, 6100)
	n.want(1, 0, "", "b memory true")
}

func TestEvictAfterAppliesUntilMemoryIsCritical(t *testing.T) {
	n := newNode(t)
	n.lend("a", 50)
	p := withDefaults(nil)
	p.evictAfter = time.Hour
	n.use("service", 1000, 7500) // with a, halfway between the limit and all memory
	for range 60 {
		n.now = n.now.Add(time.Minute)
		if d := n.decide(p, &n.reading, n.now); len(d.evictions) > 0 || d.offer.GetThrottled() != throttledMemory {
			t.Fatalf("evicted %v and reported %q, want only throttling", d.evictions, d.offer.GetThrottled())
		}
	}
	n.use("service", 1000, 7501)
	want := []eviction{{
		id: "a", cause: causeMemory, kill: true,
		reason: "other work uses 7501 MiB of the 8000 MiB that the node allows; all work uses 9001 of 10000 MiB, which is too much to wait for evict_after",
	}}
	if d := n.decide(p, &n.reading, n.now); !slices.Equal(d.evictions, want) {
		t.Errorf("evicted %v, want %v", d.evictions, want)
	}
}

func TestExclusiveNodeEvictsEverything(t *testing.T) {
	n := newNode(t)
	n.lend("a", 50)
	n.allocs[0].Assignment.WholeNode = true
	n.want(1, 0, "", "a node false")
	n.wantOffer(1, 0, 0)

	n = newNode(t)
	n.lend("a", 50)
	n.sharedCPUs = 0
	n.want(1, 0, "", "a node true")
}
