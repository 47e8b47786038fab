package scheduler

import (
	"fmt"
	"maps"
	"math"
	"math/bits"
	"slices"
	"testing"

	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/topology"
)

// drawFleet generates a tiny fleet with some allocations.
func drawFleet(t *rapid.T) *world {
	w := &world{t: &testing.T{}, f: NewFleet(), nodes: map[string]*berthv1.Node{}}
	threads := rapid.IntRange(1, 2).Draw(t, "threads")
	for i := range rapid.IntRange(1, 4).Draw(t, "nodes") {
		w.node(fmt.Sprintf("n%d", i), options{"node.rack": {rapid.SampledFrom([]string{"a", "b"}).Draw(t, "rack")}})
		for range rapid.IntRange(1, 3).Draw(t, "cells") {
			o := options{}
			if rapid.IntRange(0, 3).Draw(t, "reserve") == 0 {
				o["reserved"] = []string{fmt.Sprint(w.cpu)}
			}
			w.cell(fmt.Sprintf("%dx%d", rapid.IntRange(0, 2).Draw(t, "cores"), threads), fmt.Sprint(rapid.IntRange(0, 4).Draw(t, "memory")*100), o)
		}
	}
	w.flush()
	for range rapid.IntRange(0, 4).Draw(t, "before") {
		w.ask("before", drawAsk(t))
	}
	return w
}

func drawAsk(t *rapid.T) options {
	o := options{
		"mem":    {fmt.Sprint(rapid.IntRange(1, 6).Draw(t, "mem") * 50)},
		"policy": {rapid.SampledFrom([]string{"none", "best-effort", "restricted", "single"}).Draw(t, "policy")},
		"type":   {rapid.SampledFrom([]string{"service", "batch"}).Draw(t, "type")},
	}
	switch n := []string{fmt.Sprint(rapid.IntRange(1, 3).Draw(t, "n"))}; rapid.IntRange(0, 2).Draw(t, "kind") {
	case 0:
		o["cores"] = n
	case 1:
		o["threads"] = n
	case 2:
		o["cpu"] = []string{fmt.Sprint(rapid.IntRange(1, 9).Draw(t, "cpu") * 250)}
	}
	if rapid.IntRange(0, 3).Draw(t, "ports") == 0 {
		o["port"] = []string{rapid.SampledFrom([]string{"8080", "8081", "0"}).Draw(t, "port")}
	}
	return o
}

// bruteFits tries every set of cells and every set of free threads in it.
func bruteFits(u *topology.Usage, g *Group) bool {
	for i := range g.req.Ports {
		if p := g.req.Ports[i].Static; p != 0 && !u.PortFree(uint16(p)) {
			return false
		}
	}
	limit := len(u.Machine().Cells)
	switch g.req.Policy {
	case fit.SingleCell:
		limit = 1
	case fit.Restricted:
		empty := topology.NewUsage(u.Machine())
		for k := limit; k >= 1; k-- {
			if bruteFitsIn(empty, g, k) {
				limit = k
			}
		}
	}
	return bruteFitsIn(u, g, limit)
}

func bruteFitsIn(u *topology.Usage, g *Group, limit int) bool {
	for set := uint(1); set < 1<<len(u.Machine().Cells); set++ {
		if bits.OnesCount(set) <= limit && bruteFitsInCells(u, g, set) {
			return true
		}
	}
	return false
}

// bruteFitsInCells reports whether a group fits in a set of cells.
func bruteFitsInCells(u *topology.Usage, g *Group, set uint) bool {
	m := u.Machine()
	var free, cores []topology.CPUSet
	var milli, memory uint64
	for i := range m.Cells {
		if set&(1<<i) == 0 {
			continue
		}
		memory += u.FreeMemory(i)
		milli += u.FreeMilli(i)
		for cpu := range u.FreeThreads(i).All() {
			free = append(free, topology.NewCPUSet(cpu))
		}
		for _, c := range m.Cells[i].Cores {
			if u.FreeThreads(i).ContainsAll(c.Threads) {
				cores = append(cores, c.Threads)
			}
		}
	}
	switch {
	case memory < g.req.Total.Memory:
		return false
	case g.req.Total.Milli > 0:
		return milli >= g.req.Total.Milli
	case g.req.Total.Threads > 0:
		return bruteUnits(u, free, g.req.Total.Threads)
	}
	return bruteUnits(u, cores, g.req.Total.Cores)
}

// bruteUnits tries every choice of n units against the cells' CPU capacity.
func bruteUnits(u *topology.Usage, units []topology.CPUSet, n int) bool {
	for pick := uint(0); pick < 1<<len(units); pick++ {
		if bits.OnesCount(pick) != n {
			continue
		}
		ok := true
		for i := range u.Machine().Cells {
			taken := 0
			for k := range units {
				if pick&(1<<k) != 0 {
					taken += units[k].CountCommon(u.Machine().Cells[i].Schedulable)
				}
			}
			ok = ok && uint64(taken)*1000 <= u.FreeMilli(i)
		}
		if ok {
			return true
		}
	}
	return false
}

// bruteOrder recomputes the order of score.go without its tie-breaks: nodes in use first, then by
// the free fraction of the emptiest cell.
func bruteOrder(u *topology.Usage, used bool) float64 {
	part := 0.0
	for i := range u.Machine().Cells {
		c := &u.Machine().Cells[i]
		part = max(part, min(float64(u.FreeMilli(i))/float64(c.Threads*1000), float64(u.FreeMemory(i))/float64(c.MemoryMiB)))
	}
	if !used {
		part += 10
	}
	return part
}

// An ask is placed exactly if it fits a node, and then on the best one.
func TestPlaceAgainstBruteForce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawFleet(t)
		o := drawAsk(t)
		ask := askOf(w.t, jobOf(w.t, "it", o), o)
		best, order := math.Inf(1), map[string]float64{}
		for i := range w.f.nodes {
			n := &w.f.nodes[i]
			if bruteFits(n.usage, ask.Group) {
				s := bruteOrder(n.usage, w.holds(n.node.GetId()))
				order[n.node.GetId()], best = s, min(best, s)
			}
		}
		placed, unplaced := Place(w.f, []*Ask{ask})
		if (len(placed) == 1) != (len(order) > 0) || len(placed)+len(unplaced) != 1 {
			t.Fatalf("%v: placed %v, feasible %v\n%s", o, placed, order, w.out.String())
		}
		if len(placed) == 1 && order[placed[0].NodeID] > best+1e-6 { // fractions are rounded
			t.Fatalf("%v: placed on %s, of %v", o, placed[0].NodeName, order)
		}
		if len(unplaced) == 1 {
			requireExplained(t, w.f, unplaced[0].Explanation)
		}
	})
}

// holds reports whether a node has a grant.
func (w *world) holds(id string) bool {
	return slices.ContainsFunc(w.placed, func(a *berthv1.Alloc) bool { return a.GetNodeId() == id })
}

func requireExplained(t *rapid.T, f *Fleet, e *berthv1.Explanation) {
	sum := uint32(0)
	for _, c := range e.GetFailed() {
		if c.GetCheck() == "gang" {
			t.Fatalf("not placed, but the explanation finds a node that fits: %v", e)
		}
		sum += c.GetNodes()
	}
	if sum != e.GetNodes() || int(e.GetNodes()) != f.Len() {
		t.Fatalf("%d nodes, %d evaluated, %d failed: %v", f.Len(), e.GetNodes(), sum, e)
	}
}

// snapshot describes all free capacity of a fleet.
func (w *world) snapshot() string {
	w.out.Reset()
	w.draw()
	for id, slot := range w.f.slots {
		_ = id
		u := w.f.nodes[slot].usage
		fmt.Fprintf(&w.out, "%s %d disk %d", w.f.nodes[slot].node.GetName(), packed.key(u), u.FreeDisk())
		for p := uint16(8080); p < 8082; p++ {
			fmt.Fprintf(&w.out, " %v", u.PortFree(p))
		}
		fmt.Fprintf(&w.out, " %d\n", u.NextPort(0))
	}
	lines := slices.Sorted(func(yield func(string) bool) {
		for line := range splitLines(w.out.String()) {
			if !yield(line) {
				return
			}
		}
	})
	for key, i := range w.f.groups {
		lines = append(lines, fmt.Sprint(key, maps.Collect(i.byNode.All())))
	}
	slices.Sort(lines)
	return fmt.Sprint(lines)
}

func splitLines(s string) func(func(string) bool) {
	return func(yield func(string) bool) {
		start := 0
		for i := range s {
			if s[i] == '\n' {
				if !yield(s[start:i]) {
					return
				}
				start = i + 1
			}
		}
	}
}

func drawAsks(t *rapid.T, w *world) (asks []*Ask) {
	for i := range rapid.IntRange(1, 4).Draw(t, "asks") {
		o := drawAsk(t)
		o["count"] = []string{fmt.Sprint(rapid.IntRange(1, 4).Draw(t, "count"))}
		o["prio"] = []string{fmt.Sprint(rapid.IntRange(1, 2).Draw(t, "prio"))}
		if rapid.IntRange(0, 2).Draw(t, "gang") == 0 {
			o["gang"] = []string{""}
		}
		switch rapid.IntRange(0, 3).Draw(t, "spread") {
		case 0:
			o["spread"] = []string{"node.rack"}
		case 1:
			o["distinct"] = []string{rapid.SampledFrom([]string{"", "node.rack"}).Draw(t, "distinct")}
		}
		asks = append(asks, askOf(w.t, jobOf(w.t, fmt.Sprintf("job%d", i), o), o))
	}
	return asks
}

// Nothing is granted twice, gangs are atomic, and undoing all placements restores the fleet.
func TestPlaceIsSoundAndReversible(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawFleet(t)
		before := w.snapshot()
		asks := drawAsks(t, w)
		placed, unplaced := Place(w.f, asks)
		count := map[int]int{}
		fresh := map[string]*topology.Usage{}
		for _, p := range placed {
			count[p.Ask]++
			w.placed = append(w.placed, &berthv1.Alloc{NodeId: p.NodeID, Assignment: p.Assignment})
		}
		for _, a := range w.placed {
			u := fresh[a.GetNodeId()]
			if u == nil {
				u = topology.NewUsage(w.f.nodes[w.f.slots[a.GetNodeId()]].usage.Machine())
				fresh[a.GetNodeId()] = u
			}
			g, err := GrantOf(a.GetAssignment())
			if err == nil {
				err = u.Add(&g)
			}
			if err != nil {
				t.Fatalf("%v on %s: %v", a.GetAssignment(), a.GetNodeId(), err)
			}
		}
		for _, u := range unplaced {
			count[u.Ask] += u.Count
			if asks[u.Ask].Group.Gang && u.Count != asks[u.Ask].Count {
				t.Fatalf("%d of a gang of %d not placed", u.Count, asks[u.Ask].Count)
			}
		}
		for i, a := range asks {
			if count[i] != a.Count {
				t.Fatalf("ask %d: %d answered of %d", i, count[i], a.Count)
			}
		}
		slices.Reverse(placed)
		for _, p := range placed {
			w.f.Undo(asks[p.Ask].Group, p)
		}
		if after := w.snapshot(); after != before {
			t.Fatalf("before:\n%s\nafter:\n%s", before, after)
		}
	})
}

// Placements do not depend on the order of nodes and asks.
func TestPlaceDoesNotDependOnOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawFleet(t)
		asks := drawAsks(t, w)
		other := NewFleet()
		for _, name := range rapid.Permutation(sortedKeys(w.nodes)).Draw(t, "nodes") {
			if _, err := other.UpsertNode(w.nodes[name]); err != nil {
				t.Fatal(err)
			}
		}
		for _, a := range rapid.Permutation(w.placed).Draw(t, "held") {
			other.ChangeAlloc(nil, a)
		}
		shuffled := rapid.Permutation(asks).Draw(t, "asks in order")
		parts := func(f *Fleet, asks []*Ask) (out []string) {
			placed, unplaced := Place(f, asks)
			for _, p := range placed {
				out = append(out, asks[p.Ask].Group.Key.Job+" "+p.NodeID+" "+formatAssignment(p.Assignment))
			}
			for _, u := range unplaced {
				out = append(out, fmt.Sprint(asks[u.Ask].Group.Key.Job, u.Count, u.Explanation.GetFailed(), u.Explanation.GetNearest()))
			}
			slices.Sort(out)
			return out
		}
		if a, b := parts(w.f, asks), parts(other, shuffled); !slices.Equal(a, b) {
			t.Fatalf("in one order:\n%q\nin another:\n%q", a, b)
		}
	})
}

func sortedKeys(m map[string]*berthv1.Node) (keys []string) {
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
