package scheduler

import (
	"cmp"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/topology"
)

// The best node is the one with the highest term; among those with the lowest key; then
// the lowest stable hash, then the lowest id.
//
// Terms are what a group says of nodes, in millionths: the share of the affinities that
// are met (-1 to 1), what its spreads still lack in the node's domain, and, for services,
// its own instances on the node. They come before the key whatever their size. Integers
// make the order total and the same on every machine.
//
// The key depends on nothing but what is granted on the node or the cell, and on the
// strategy: one order serves all shapes. See ranking.
const (
	unit = 1_000_000
	// selfWeight: a service's second instance on a node costs half of all affinities, the
	// n-th n/(n+1).
	selfWeight = unit
	// penalty is above all terms together: taken only where nothing else fits.
	penalty = int64(1) << 50
)

// rank is a node's place among those that an instance fits on.
type rank struct {
	term     int64
	key, tie uint64
	slot     int32
}

// better is the total order.
func (f *Fleet) better(a, b *rank) bool {
	switch {
	case a.term != b.term:
		return a.term > b.term
	case a.key != b.key:
		return a.key < b.key
	case a.tie != b.tie:
		return a.tie < b.tie
	}
	return cmp.Less(f.nodes[a.slot].node.GetId(), f.nodes[b.slot].node.GetId())
}

// selfTerm is what n own instances on a node take off its term.
func (g *Group) selfTerm(n int32) int64 {
	if n <= 0 || !g.avoidSelf {
		return 0
	}
	return -selfWeight * int64(n) / int64(n+1)
}

// fixed gives millionths. The conversions around products keep a compiler from fusing
// them into one rounding on some machines and not on others.
func fixed(x float64) int64 { return int64(float64(x * unit)) }

// ranking is the order in which nodes are filled.
type ranking uint8

const (
	// packed: nodes in use before empty ones; then the fullest, which is the one whose freest
	// cell has the smallest part left, of its CPU or its memory. That is what can still come. Of
	// nodes that are alike in that, the one with the least left in all cells.
	packed ranking = iota
	// evened: the node of which the smallest part is used.
	evened
	// sparing: packed, but for nodes with free GPUs, which come after all others: first
	// those with the most CPU for what is free of their GPUs. It is for fleets that have a
	// demand for GPUs: CPU that is taken from under them leaves them of no use.
	sparing
)

// rankingOf is the order of nodes for a group.
func (f *Fleet) rankingOf(g *Group) ranking {
	how := rankingOf(g.strategy.of(f.strategy))
	if how == packed && f.demand != nil {
		return sparing
	}
	return how
}

func rankingOf(s berthv1.SchedulerConfig_Strategy) ranking {
	if s == berthv1.SchedulerConfig_binpack {
		return packed
	}
	return evened
}

// Tiers of keys: of nodes in use, of empty ones, of nodes whose GPUs are spared.
const (
	inUse     uint64 = iota << 62
	emptyNode uint64 = iota << 62
	spared    uint64 = iota << 62
	tierMask  uint64 = 3 << 62
)

// key is the place of a node: the lowest comes first.
func (k ranking) key(u *topology.Usage) uint64 {
	var v vector
	leftOn(u, &v)
	return k.keyWith(u, &v)
}

// leftOn notes what is left of a node. Of one that is held as a whole nothing is.
func leftOn(u *topology.Usage, v *vector) {
	*v = vector{}
	if u.Stray() || u.Whole() {
		return
	}
	m := u.Machine()
	s := u.Sum()
	for kind, name := range m.Kinds {
		free := uint32(0)
		for i := -1; i < len(m.Cells); i++ {
			free += uint32(u.FreeDevices(kind, i))
		}
		if alignOf(name) == alignGPU {
			v[dimGPUs] += free
		} else {
			v[dimDevices] += free
		}
		v[dimShare] = max(v[dimShare], u.LargestShare(kind))
	}
	v[dimMilli], v[dimMemory], v[dimCores], v[dimThreads] = saturate(s.Milli), saturate(s.Memory), uint32(s.Cores), uint32(s.Threads)
	v[dimPages], v[dimDisk] = saturate(u.SumHugeMiB()), saturate(u.FreeDisk())
	if !u.Used() {
		v[dimVacant] = 1
	}
}

// keyWith is the key of a node of which so much is left.
func (k ranking) keyWith(u *topology.Usage, left *vector) uint64 {
	if u.Machine().BareMetal {
		return sizeKey(left)
	}
	if k == evened {
		return usedPart(u)
	}
	if k == sparing {
		if key, is := sparedKey(u); is {
			return key
		}
	}
	// Free GPUs come first: what needs none is kept away from them. Then the freest cell, with 25
	// bits, and where those are alike, as empty ones are, all cells. Of empty nodes any will do.
	part, all := u.Freest()
	tier := inUse
	if !u.Used() {
		tier, all = emptyNode, 0
	}
	return tier | min(uint64(left[dimGPUs]), 1<<7-1)<<55 | part<<30 | min(all, 1<<30-1)
}

// sizeKey orders bare-metal machines by GPUs, threads, memory and disk, smallest first.
func sizeKey(left *vector) uint64 {
	field := func(value uint32, bits int) uint64 { return min(uint64(value), 1<<bits-1) }
	return emptyNode | field(left[dimGPUs], 7)<<55 | field(left[dimMilli]/1000, 13)<<42 | field(left[dimMemory]>>6, 20)<<22 | field(left[dimDisk]>>10, 22)
}

// sparedKey is the key of a node with free GPUs; false: it has none.
func sparedKey(u *topology.Usage) (uint64, bool) {
	free := gpusLeft(u)
	if free == 0 {
		return 0, false
	}
	return spared | min(free<<20/max(u.Sum().Milli, 1), ^tierMask), true
}

// gpusLeft is what is left of a node's GPUs and their slices, in thousandths.
func gpusLeft(u *topology.Usage) (free uint64) {
	m := u.Machine()
	for i := range m.Devices {
		if alignOf(m.Devices[i].Kind) == alignGPU {
			free += uint64(u.FreeDevice(i))
		}
	}
	return free
}

func hasGPUs(m *topology.Machine) bool { return m.Kind("gpu") >= 0 || m.Kind("mig") >= 0 }

// usedPart is how much of a node's CPU and memory is used, both in 2^-20, added up.
func usedPart(u *topology.Usage) uint64 {
	var milli, memory, allMilli, allMemory uint64
	for i := range u.Machine().Cells {
		c := &u.Machine().Cells[i]
		milli, memory = milli+u.FreeMilli(i), memory+u.FreeMemory(i)
		allMilli, allMemory = allMilli+uint64(c.Threads)*1000, allMemory+c.MemoryMiB
	}
	part := func(free, all uint64) uint64 {
		if all == 0 {
			return 0
		}
		return (all - min(free, all)) << 20 / all
	}
	return part(milli, allMilli) + part(memory, allMemory)
}
