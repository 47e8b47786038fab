package index

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/slotset"
	"github.com/berthd/berth/scheduler/topology"
)

// testFleet is a Source of two-cell nodes, ordered by free memory.
type testFleet struct {
	nodes  []*berthv1.Node
	usages []*topology.Usage
	log    Log
}

func (f *testFleet) Slots() int32                     { return int32(len(f.nodes)) }
func (f *testFleet) Node(slot int32) *berthv1.Node    { return f.nodes[slot] }
func (f *testFleet) Usage(slot int32) *topology.Usage { return f.usages[slot] }

// Hash collides often, so that node IDs must break ties.
func (f *testFleet) Hash(slot int32) uint64 { return uint64(slot%97) * 0x9E3779B97F4A7C15 }

func (f *testFleet) Key(_ int32, free *Vector) (uint64, bool) { return uint64(free[Memory]), true }

// multiples is the set of slots that are divisible by its value.
type multiples int32

func (m multiples) Has(slot int32) bool { return slot%int32(m) == 0 }
func (multiples) Refresh()              {}

func newTestFleet(t *testing.T, nodes int) *testFleet {
	m, err := topology.NewMachine(topology.Machine{Cells: []topology.Cell{
		{ID: 0, MemoryMiB: 100, Cores: []topology.Core{{Threads: topology.NewCPUSet(0)}}},
		{ID: 1, MemoryMiB: 100, Cores: []topology.Core{{Threads: topology.NewCPUSet(1)}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	f := &testFleet{log: NewLog()}
	for i := range nodes {
		f.nodes, f.usages = append(f.nodes, &berthv1.Node{Id: fmt.Sprint(i)}), append(f.usages, topology.NewUsage(m))
	}
	return f
}

// scan returns the first node that fits by visiting all of them.
func (f *testFleet) scan(shape *Shape, nodes multiples, counts *slotset.Counts) int32 {
	best, need := int32(none), uint64(shape.Floor[Memory])
	for slot, u := range f.usages {
		slot := int32(slot)
		if !nodes.Has(slot) || u.Sum().Memory < need || shape.inCell && max(u.FreeMemory(0), u.FreeMemory(1)) < need || counts.At(slot) > 0 {
			continue
		}
		if best == none || cmp.Or(cmp.Compare(u.Sum().Memory, f.usages[best].Sum().Memory), cmp.Compare(f.Hash(slot), f.Hash(best)),
			cmp.Compare(f.nodes[slot].GetId(), f.nodes[best].GetId())) < 0 {
			best = slot
		}
	}
	return best
}

type unoccupied struct{ *slotset.Counts }

func (u unoccupied) Admits(slot int32) bool { return u.At(slot) == 0 }

// Find agrees with a scan and the invariants hold, with more shapes and lanes than the index keeps.
func TestIndexUnderChurn(t *testing.T) {
	for seed, nodes := range []int{1, 40, 400, 3000} {
		rng, f := rand.New(rand.NewPCG(uint64(seed), 1)), newTestFleet(t, nodes)
		x := New(f, &f.log)
		var counts slotset.Counts
		var hint Hint
		for step := range 600 {
			for range rng.IntN(1 + nodes/20) {
				slot := rng.Int32N(int32(nodes))
				f.usages[slot] = topology.NewUsage(f.usages[slot].Machine())
				f.usages[slot].Force(&topology.Grant{Cells: []topology.CellGrant{{Cell: 0, MemoryMiB: rng.Uint64N(101)}, {Cell: 1, MemoryMiB: rng.Uint64N(101)}}})
				counts.Add(slot, rng.Int32N(3)-1)
				f.log.Add(Change{Slot: slot, Static: rng.IntN(20) == 0}, 128) // a full log forces a rebuild
			}
			shape := Shape{Floor: Vector{Memory: 20 + rng.Uint32N(100)}, inCell: rng.IntN(2) == 0}
			shape.Key = fmt.Sprint(shape)
			lane, occupied := multiples(1+rng.IntN(60)), &slotset.Counts{}
			var q Query
			q.Start(x, &shape, &hint)
			if rng.IntN(3) == 0 {
				occupied = &counts
				q.SetLane(lane, occupied, 0, &hint)
			} else {
				q.SetLane(lane, nil, 0, &hint)
			}
			if got, want := q.Find(unoccupied{occupied}), f.scan(&shape, lane, occupied); got != want {
				t.Fatalf("%d nodes, step %d: found %d, want %d", nodes, step, got, want)
			}
			if step%50 == 0 {
				checkInvariants(t, x)
			}
		}
	}
}

func checkInvariants(t *testing.T, x *Index) {
	inBlocks, placed := 0, 0
	for r, w := range x.rows {
		for k := range w.blocks {
			inBlocks += x.blocks[w.blocks[k]].len()
			checkBlock(t, x, r, k)
		}
	}
	for i := range x.entries {
		e := &x.entries[i]
		if e.at >= 0 {
			placed++
		}
		if e.at == unlisted && x.fitting(e.slot, &e.free) != 0 {
			t.Fatalf("entry %d is outside but fits shapes %x", i, x.fitting(e.slot, &e.free))
		}
	}
	if placed != inBlocks {
		t.Fatalf("%d entries in blocks, %d with a position", inBlocks, placed)
	}
}

// checkBlock checks that each entry is in the right block, and that no union lacks one of its bits.
func checkBlock(t *testing.T, x *Index, r, k int) {
	block := x.rows[r].blocks[k]
	b := &x.blocks[block]
	for i, id := range b.ids {
		if b.taken>>i&1 == 0 {
			if b.fits[i] != 0 {
				t.Fatalf("row %d, block %d: an empty position fits %x", r, k, b.fits[i])
			}
			continue
		}
		e, low := &x.entries[id], x.boundOf(id, b.keys[i])
		if row, at := x.locate(low.order, low.node); e.at != block*blockSize+int32(i) || row != r || at != k {
			t.Fatalf("entry %d is in row %d, block %d, want %d, %d", id, r, k, row, at)
		}
		fitting := x.fitting(e.slot, &e.free)
		for s := range x.shapes.needs {
			if x.shapes.registered>>s&1 != 0 && fitting>>s&1 != 0 != x.mayFit(e, s) {
				t.Fatalf("wrong levels for %v and need %v", e.free, x.shapes.needs[s])
			}
		}
		if b.fits[i]&^fitting&b.valid != 0 {
			t.Fatalf("entry %d has bits %x, but fits only %x", id, b.fits[i], fitting)
		}
		for l := range x.lanes {
			in := x.lanes[l].has(e.slot)
			if in != (e.lanes>>l&1 != 0) || e.lanes != b.lanes[i] {
				t.Fatalf("entry %d: wrong membership in lane %d", id, l)
			}
			if missing := b.fits[i] & b.valid &^ (x.rows[r].fits[l][k] & x.rowFits[l][r]); in && missing != 0 {
				t.Fatalf("entry %d: the unions of lane %d lack shapes %x", id, l, missing)
			}
		}
	}
}
