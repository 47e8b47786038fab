package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// occupy fills a node with a job that is "borrowed", "bounded" or "fixed". The priority orders the first two kinds. A
// gang of priority 50 must reclaim a borrowed job, and cannot stop a fixed one.
func (c *cluster) occupy(node, kind string, priority int) {
	options := map[string]string{"borrowed": fmt.Sprint("ns=borrower prio=", 50+priority), "bounded": fmt.Sprint("bounded prio=", priority), "fixed": "prio=100"}
	c.mustStart(fmt.Sprintf("%s mem=400 nodes=%s %s", kind, node, options[kind]))
}

// addDecoys fills more nodes with the cheapest victims than the exact search takes. Each is alone under its switch.
func (c *cluster) addDecoys(kind string) {
	for i := range maxExactUnits + 1 {
		c.run(fmt.Sprintf("node z%d node.switch=z%[1]d", i))
		c.run("cell 4x1 400")
	}
	c.flush()
	for i := range maxExactUnits + 1 {
		c.occupy(fmt.Sprint("z", i), kind, 1)
	}
}

// allow lets n borrowed or bounded jobs be stopped.
func (c *cluster) allow(n int) {
	var guests []*berthv1.Alloc
	for _, h := range c.running {
		if h.Alloc.GetNamespace() == "borrower" {
			guests = append(guests, h.Alloc)
		}
	}
	c.budget = n
	c.f.SetQuota("borrower", &berthv1.Quota{MemoryMib: uint64(max(400*(len(guests)-n), 1))}, slices.Values(guests))
}

// segmentVictims returns the nodes of a gang's victims, and whether it has a plan.
func (c *cluster) segmentVictims(spec string) (nodes []string, ok bool) {
	trial := NewTrial(c.f, c.on, func(GroupKey) int { return c.budget })
	defer trial.Undo()
	ways, ok := trial.PreemptGang(c.gang(spec), 50)
	for _, v := range victimsOf(ways) {
		nodes = append(nodes, v.Alloc.GetNodeId()[len("id-"):])
	}
	slices.Sort(nodes)
	return nodes, ok
}

// The oracle tries every set of victims within the budget.
func TestPreemptionForSegmentsMatchesBruteForce(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		var switches []string
		for i := range rapid.IntRange(2, 4).Draw(r, "switches") {
			switches = append(switches, fmt.Sprintf("s/%c:%d", 'a'+i, rapid.IntRange(2, 4).Draw(r, "nodes")))
		}
		c, kind := newTree(t, switches...), rapid.SampledFrom([]string{"borrowed", "bounded"}).Draw(r, "kind")
		c.quota("default", 1<<20, false)
		c.quota("borrower", 1, true)
		free, candidates := map[byte]int{}, []string{}
		for _, node := range slices.Sorted(maps.Keys(c.nodes)) {
			switch use := rapid.SampledFrom([]string{"", kind, kind, kind, "fixed"}).Draw(r, node); use {
			case "":
				free[node[0]]++
			case kind:
				candidates = append(candidates, node)
				fallthrough
			default:
				c.occupy(node, use, rapid.IntRange(2, 9).Draw(r, "priority"))
			}
		}
		if rapid.Bool().Draw(r, "decoys") {
			c.addDecoys(kind)
		}
		budget, segment, domains := rapid.IntRange(1, 5).Draw(r, "budget"), rapid.IntRange(2, 3).Draw(r, "segment"), rapid.IntRange(0, 3).Draw(r, "domains")
		segments := rapid.IntRange(1, 3).Draw(r, "segments")
		c.allow(budget)
		valid := func(victims []string) bool {
			room := maps.Clone(free)
			for _, node := range victims {
				room[node[0]]++
			}
			delete(room, 'z')
			whole := 0
			for i, n := range slices.Backward(slices.Sorted(maps.Values(room))) {
				if domains == 0 || len(room)-i <= domains {
					whole += n / segment
				}
			}
			return len(victims) <= budget && whole >= segments
		}
		want := false
		for set := uint(0); set < 1<<len(candidates) && !want; set++ {
			want = valid(slices.DeleteFunc(slices.Clone(candidates), func(n string) bool { return set>>slices.Index(candidates, n)&1 == 0 }))
		}
		victims, ok := c.segmentVictims(fmt.Sprintf("count=%d level=switch segment=%d domains=%d", segment*segments, segment, domains))
		if ok != want || ok && !valid(victims) {
			r.Fatalf("found a plan: %t, with the victims %v; a plan exists: %t", ok, victims, want)
		}
	})
}
