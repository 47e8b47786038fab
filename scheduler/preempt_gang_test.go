package scheduler

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const oneRack = " constraint=meta.rack,same_property"

func TestGangPreemptsInAnyRack(t *testing.T) {
	c := newCluster(t, "node b1 meta.rack=b; cell 4x1 200", "node b2 meta.rack=b; cell 4x1 200", "node a1 meta.rack=a; cell 4x1 200")
	c.mustStart("low prio=10 mem=200 nodes=b1,b2")
	c.wantPreemption("gang gang count=2 prio=90 mem=200"+oneRack, 2, "low low")
	c.wantPreemption("gang gang count=3 prio=90 mem=200"+oneRack, 0, "")
}

// One victim that makes room for all instances beats the cheapest victim of each, also on a
// fleet that is too large for the exact search.
func TestGangPrefersOneLargeVictim(t *testing.T) {
	script := []string{"node large; cell 4x1 400"}
	for i := range 2 * maxExactUnits {
		script = append(script, fmt.Sprintf("node n%d; cell 4x1 100", i))
	}
	c := newCluster(t, script...)
	c.mustStart("large prio=10 mem=400", fmt.Sprintf("small prio=10 count=%d", 2*maxExactUnits))
	c.wantPreemption("gang gang count=4 prio=90", 4, "large")
}

func TestVictimMakesRoomForSeveralInstances(t *testing.T) {
	c := newCluster(t, "node a; cell 4x1 200", "node b; cell 4x1 100")
	c.mustStart("large prio=10 mem=200", "small prio=20")
	c.wantPreemption("high count=2 prio=90", 2, "large")
}

func TestGangIsPreemptedWhole(t *testing.T) {
	c := newCluster(t, "node a; cell 4x1 100", "node b; cell 4x1 100", "node c; cell 4x1 100")
	c.mustStart("gang gang count=2 prio=10 bounded", "other prio=20")
	c.budget = 2
	c.wantPreemption("high prio=90", 1, "gang gang")
	c.wantPreemption("high count=2 prio=90", 2, "gang gang")
	c.budget = 1
	c.wantPreemption("high prio=90", 1, "other")
	c.wantPreemption("high gang count=2 prio=90", 0, "")
}

// The free capacity of a rack suggests that the gang fits, but distinct_hosts rules it out.
func TestPlaceGangTriesEveryRack(t *testing.T) {
	c := newCluster(t, "node a1 meta.rack=a; cell 1x1 200", "node b1 meta.rack=b; cell 4x1 400", "node b2 meta.rack=b; cell 4x1 400")
	placed, unplaced := PlaceGang(c.f, c.asks("gang gang count=2 distinct"+oneRack))
	if len(placed) != 2 || len(unplaced) > 0 || placed[0].NodeName[0] != 'b' || placed[1].NodeName[0] != 'b' {
		t.Fatalf("placed %v, unplaced %v", placed, unplaced)
	}
	before := formatFleet(c.world)
	placed, unplaced = PlaceGang(c.f, c.asks("other gang count=3 distinct"+oneRack))
	if len(placed) > 0 || len(unplaced) != 1 || unplaced[0].Explanation == nil || formatFleet(c.world) != before {
		t.Fatalf("placed %v, unplaced %v", placed, unplaced)
	}
}

func TestGroupsOfAGangChooseRacks(t *testing.T) {
	for scope, want := range map[string]int{"job": 0, "group": 4} {
		c := newCluster(t, "node a1 meta.rack=a; cell 4x1 200", "node b1 meta.rack=b; cell 4x1 200", "node c1 meta.rack=c; cell 4x1 100")
		c.mustStart("low prio=10 mem=200 nodes=a1,b1")
		job := &berthv1.Job{Name: "gang", Namespace: "default", Priority: 90, Gang: true}
		for _, name := range []string{"x", "y"} {
			job.Groups = append(job.Groups, c.asks(name + " count=2" + oneRack)[0].Group.spec)
		}
		if scope == "job" {
			job.Constraints = job.Groups[0].GetConstraints()
		}
		var asks []*Ask
		for _, spec := range job.Groups {
			g, err := Compile(job, spec)
			if err != nil {
				t.Fatal(err)
			}
			asks = append(asks, &Ask{Group: g, Count: 2})
		}
		if ways, ok := NewTrial(c.f, c.on, nil).PreemptGang(asks, 90); len(ways) != want || ok != (want > 0) {
			t.Errorf("constraint on the %s: %d ways, want %d", scope, len(ways), want)
		}
	}
}

func TestPriorityInsideFullQuota(t *testing.T) {
	c := newCluster(t, "node a; cell 8x1 1000")
	c.quota("team", 300, false)
	c.mustStart("low ns=team prio=10 count=2", "mid ns=team prio=50", "foreign prio=5")
	c.wantPreemption("high ns=team prio=90", 1, "low")
	c.wantPreemption("high ns=team prio=90 count=4", 3, "low low mid")
	c.wantPreemption("high ns=team prio=50 gang count=2", 2, "low low")
	c.wantPreemption("high ns=team prio=50 gang count=3", 0, "")
	c.wantPreemption("peer ns=team prio=10", 0, "")

	// A victim that is already stopping frees the quota, so no second one is chosen.
	c.running[0].Ending = true
	if ways := c.preempt("high ns=team prio=90"); len(ways) != 1 || len(ways[0].Victims) > 0 || len(ways[0].Ending) != 1 {
		t.Errorf("ways while a victim stops: %+v", ways)
	}
}

func TestFullQuotaOnFullFleetTakesOneVictim(t *testing.T) {
	c := newCluster(t, "node a; cell 8x1 100", "node b pool=other; cell 8x1 100", "node c; cell 8x1 100")
	c.quota("team", 200, false)
	c.mustStart("near ns=team prio=10", "far ns=team prio=10 pool=other", "foreign prio=5")
	c.wantPreemption("high ns=team prio=90", 1, "near")
}

func TestQuotaPreemptionCountsAllThreads(t *testing.T) {
	c := newCluster(t, "node a; cell 8x2 1000")
	c.f.SetQuota("team", &berthv1.Quota{CpuMilli: 2000}, slices.Values([]*berthv1.Alloc{}))
	c.mustStart("low ns=team prio=10 cpu=1000 count=2")
	c.wantPreemption("high ns=team prio=90 cores=1", 1, "low low")
}

func TestBorrowAndReclaim(t *testing.T) {
	c := newCluster(t, "node a; cell 8x1 400")
	c.quota("owner", 200, false)
	c.quota("guest", 100, true)
	c.mustStart("unlimited prio=20")
	if c.f.Borrows(c.asks("guest ns=guest")) {
		t.Error("the first instance borrows")
	}
	if n := c.start("guest ns=guest prio=80 count=5"); n != 3 || c.f.Quotas().Borrowed("guest").MemoryMiB != 200 || !c.f.Borrows(c.asks("more ns=guest")) {
		t.Fatalf("%d instances started and borrow %+v", n, c.f.Quotas().Borrowed("guest"))
	}
	c.wantPreemption("owner ns=owner prio=10 count=3", 2, "guest guest")
	c.wantPreemption("owner ns=owner prio=10 gang count=2", 2, "guest guest")
	c.wantPreemption("stranger prio=10", 0, "")
	trial := NewTrial(c.f, c.on, nil)
	if g := c.asks("owner ns=owner")[0].Group; !trial.Could(g, "id-a", 10, false) || trial.Could(g, "id-a", 0, false) {
		t.Error("Could must permit reclaiming exactly if the job may preempt")
	}

	// What is already being reclaimed is not borrowed any more.
	c.running[1].Ending, c.running[2].Ending = true, true
	c.quota("owner", 300, false)
	c.wantPreemption("owner ns=owner prio=10 count=3", 2, "")
}

func TestBorrowerPreemptsOnlyItsOwn(t *testing.T) {
	c := newCluster(t, "node a; cell 8x1 200")
	c.quota("owner", 500, false)
	c.quota("guest", 100, true)
	c.mustStart("owner ns=owner prio=10", "guest ns=guest prio=50")
	c.wantPreemption("high ns=guest prio=90 count=2", 1, "guest")
}

// oracleFleet is a small fleet that the oracle evaluates with plain arithmetic on memory.
type oracleFleet struct {
	*cluster
	memory map[string]uint64 // by node ID
	rack   map[string]string
	quota  uint64 // of namespace "team"; 0 means none
}

type oracleGang struct {
	count, memory  uint64
	rack, distinct bool
}

func drawOracleFleet(t *rapid.T, tt *testing.T) *oracleFleet {
	o := &oracleFleet{memory: map[string]uint64{}, rack: map[string]string{}}
	var script []string
	for i := range rapid.IntRange(2, 6).Draw(t, "nodes") {
		id := fmt.Sprint("id-n", i)
		o.memory[id], o.rack[id] = 100*rapid.Uint64Range(1, 4).Draw(t, "memory"), rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "rack")
		script = append(script, fmt.Sprintf("node n%d meta.rack=%s; cell 8x1 %d", i, o.rack[id], o.memory[id]))
	}
	o.cluster = newCluster(tt, script...)
	if rapid.Bool().Draw(t, "quota") {
		o.quota = 100 * rapid.Uint64Range(3, 8).Draw(t, "limit")
		o.cluster.quota("team", o.quota, false)
	}
	for i := range rapid.IntRange(4, 10).Draw(t, "jobs") {
		o.start(fmt.Sprintf("job%d ns=%s prio=%d mem=%d %s", i, rapid.SampledFrom([]string{"team", "other"}).Draw(t, "namespace"),
			rapid.SampledFrom([]int{10, 15, 25, 40, 60}).Draw(t, "priority"), 100*rapid.IntRange(1, 3).Draw(t, "size"),
			rapid.SampledFrom([]string{"", "", "gang count=2", "gang count=3 distinct"}).Draw(t, "kind")))
	}
	return o
}

// fits reports whether the gang fits once the named jobs have exited.
func (o *oracleFleet) fits(g oracleGang, gone map[string]bool) bool {
	used, team := map[string]uint64{}, uint64(0)
	for _, h := range o.running {
		if !gone[h.Alloc.GetJob()] {
			if used[h.Alloc.GetNodeId()] += h.memory; h.Alloc.GetNamespace() == "team" {
				team += h.memory
			}
		}
	}
	room, limit := map[string]uint64{}, uint64(0)
	for id, memory := range o.memory {
		n, domain := (memory-used[id])/g.memory, ""
		if g.distinct {
			n = min(n, 1)
		}
		if g.rack {
			domain = o.rack[id]
		}
		room[domain] += n
		limit = max(limit, room[domain])
	}
	return limit >= g.count && (o.quota == 0 || team+g.count*g.memory <= o.quota)
}

// cost returns the highest priority, the sum of priorities and the allocations of the named jobs.
func (o *oracleFleet) cost(gone map[string]bool) []uint32 {
	cost := make([]uint32, 3)
	for _, h := range o.running {
		if gone[h.Alloc.GetJob()] {
			cost[0], cost[1], cost[2] = max(cost[0], h.Priority), cost[1]+h.Priority, cost[2]+1
		}
	}
	return cost
}

// cheapest tries every set of jobs below the priority. It returns nil if none suffices.
func (o *oracleFleet) cheapest(g oracleGang, priority uint32) (best []uint32) {
	var jobs []string
	for _, h := range o.running {
		if h.Priority < priority && !slices.Contains(jobs, h.Alloc.GetJob()) {
			jobs = append(jobs, h.Alloc.GetJob())
		}
	}
	for mask := range 1 << len(jobs) {
		gone := map[string]bool{}
		for i, job := range jobs {
			gone[job] = mask>>i&1 == 1
		}
		if cost := o.cost(gone); o.fits(g, gone) && (best == nil || slices.Compare(cost, best) < 0) {
			best = cost
		}
	}
	return best
}

func TestGangVictimsMatchBruteForce(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		o := drawOracleFleet(rt, t)
		g := oracleGang{rapid.Uint64Range(1, 4).Draw(rt, "count"), 100 * rapid.Uint64Range(1, 2).Draw(rt, "each"),
			rapid.Bool().Draw(rt, "one rack"), rapid.Bool().Draw(rt, "distinct")}
		spec := fmt.Sprintf("high ns=team gang prio=50 count=%d mem=%d", g.count, g.memory)
		if g.rack {
			spec += oneRack
		}
		if g.distinct {
			spec += " distinct"
		}
		want, ways := o.cheapest(g, 50), o.preempt(spec)
		if (want == nil) != (len(ways) == 0) {
			rt.Fatalf("%d ways, the oracle's cost is %v", len(ways), want)
		}
		if want == nil {
			return
		}
		gone, victims := map[string]bool{}, victimsOf(ways)
		for _, v := range victims {
			gone[v.Alloc.GetJob()] = true
		}
		if got := o.cost(gone); !slices.Equal(got, want) || len(victims) != int(got[2]) || len(ways) != int(g.count) {
			rt.Fatalf("%d ways with %d victims of %v cost %v, the oracle's cost is %v", len(ways), len(victims), gone, got, want)
		}
		for job := range gone {
			o.exit(job + "@")
		}
		if _, unplaced := PlaceGang(o.f, o.asks(spec)); len(unplaced) > 0 {
			rt.Fatalf("the gang does not fit after %v exited: %v", gone, unplaced[0].Explanation)
		}
	})
}
