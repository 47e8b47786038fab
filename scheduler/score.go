package scheduler

import (
	"cmp"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/index"
	"github.com/berthd/berth/scheduler/topology"
)

// The best node has the highest score, then the lowest key, then the lowest stable hash, then the
// lowest ID.
//
// The score expresses a group's preferences, in millionths: the fraction of its affinities that
// the node meets (-1 to 1), how far the node's domain is below its spread targets, and, for
// services, a penalty for the group's instances on the node. Any difference in score outweighs the
// key. Integers make the order total and the same on every platform.
//
// The key implements bin-packing or spreading. It depends only on the node's usage and the
// strategy, so one order serves all request shapes. See ranking.
const (
	scoreUnit = 1_000_000
	// selfWeight scales the penalty for a service's own instances on a node. For n instances, the
	// penalty is n/(n+1) times the score for meeting all affinities.
	selfWeight = scoreUnit
	// lastResortPenalty outweighs all other parts of a score, so that a node with this penalty
	// ranks last.
	lastResortPenalty = int64(1) << 50
)

// rank is a node's position in the order for one instance.
type rank struct {
	score    int64
	key, tie uint64
	slot     int32
}

// better reports whether a ranks before b.
func (f *Fleet) better(a, b *rank) bool {
	switch {
	case a.score != b.score:
		return a.score > b.score
	case a.key != b.key:
		return a.key < b.key
	case a.tie != b.tie:
		return a.tie < b.tie
	}
	return cmp.Less(f.nodes[a.slot].node.GetId(), f.nodes[b.slot].node.GetId())
}

// selfScore returns the score, at most 0, for n own instances on a node.
func (g *Group) selfScore(n int32) int64 {
	if n <= 0 || !g.avoidSelf {
		return 0
	}
	return -selfWeight * int64(n) / int64(n+1)
}

// toFixedPoint converts to millionths. Explicit conversions around products prevent fused multiply-add,
// which rounds differently on some platforms.
func toFixedPoint(x float64) int64 { return int64(float64(x * scoreUnit)) }

// ranking is the order in which nodes are filled.
type ranking uint8

const (
	// packed prefers nodes in use, and among them the fullest. Fullness is measured on a node's
	// emptiest cell, because that cell bounds what still fits: the smaller its free fraction of
	// CPU or memory, the fuller the node. Ties go to the node with the least free capacity in all
	// cells.
	packed ranking = iota
	// balanced prefers the node with the smallest fraction in use.
	balanced
	// gpuSparing is like packed, but ranks nodes with free GPUs last. Among those, it prefers the
	// node with the most free CPU per free GPU, because GPUs without free CPU are stranded. It
	// applies while there is a GPU demand.
	gpuSparing
)

// rankingOf returns the order of nodes for a group.
func (f *Fleet) rankingOf(g *Group) ranking {
	order := rankingOf(g.strategy.of(f.strategy))
	if order == packed && f.demand != nil {
		return gpuSparing
	}
	return order
}

func rankingOf(s berthv1.SchedulerConfig_Strategy) ranking {
	if s == berthv1.SchedulerConfig_binpack {
		return packed
	}
	return balanced
}

// The top two bits of a key order nodes by class: nodes in use, then empty nodes, then nodes with
// free GPUs.
const (
	inUse       uint64 = iota << 62
	emptyNode   uint64 = iota << 62
	hasFreeGPUs uint64 = iota << 62
	tierMask    uint64 = 3 << 62
)

// key returns a node's key. The lowest ranks first.
func (k ranking) key(u *topology.Usage) uint64 {
	var v index.Vector
	index.FreeOn(u, &v)
	return k.keyWith(u, &v)
}

// keyWith is like key, for a node whose free capacity has already been computed.
func (k ranking) keyWith(u *topology.Usage, free *index.Vector) uint64 {
	if u.Machine().BareMetal {
		return sizeKey(free)
	}
	if k == balanced {
		return usedFraction(u)
	}
	if k == gpuSparing {
		if key, ok := gpuSparingKey(u); ok {
			return key
		}
	}
	// Below the class, the number of free GPUs is most significant, so that work without GPUs
	// avoids nodes that have free ones. The next 25 bits hold the free fraction of the emptiest
	// cell. The low 30 bits hold the sum over all cells, which is set to 0 for empty nodes.
	part, all := u.Freest()
	tier := inUse
	if !u.Used() {
		tier, all = emptyNode, 0
	}
	return tier | min(uint64(free[index.GPUs]), 1<<7-1)<<55 | part<<30 | min(all, 1<<30-1)
}

// sizeKey orders bare-metal machines by GPUs, threads, memory and disk, smallest first.
func sizeKey(free *index.Vector) uint64 {
	field := func(value uint32, bits int) uint64 { return min(uint64(value), 1<<bits-1) }
	return emptyNode | field(free[index.GPUs], 7)<<55 | field(free[index.CPU]/1000, 13)<<42 | field(free[index.Memory]>>6, 20)<<22 | field(free[index.Disk]>>10, 22)
}

// gpuSparingKey returns the gpuSparing key of a node, or false if it has no free GPU capacity.
func gpuSparingKey(u *topology.Usage) (uint64, bool) {
	free := freeMilliGPUs(u)
	if free == 0 {
		return 0, false
	}
	return hasFreeGPUs | min(free<<20/max(u.Sum().Milli, 1), ^tierMask), true
}

// freeMilliGPUs returns a node's free milli-GPUs, including slices.
func freeMilliGPUs(u *topology.Usage) (free uint64) {
	m := u.Machine()
	for i := range m.Devices {
		if fit.IsGPU(m.Devices[i].Kind) {
			free += uint64(u.FreeDevice(i))
		}
	}
	return free
}

func hasGPUs(m *topology.Machine) bool { return m.Kind("gpu") >= 0 || m.Kind("mig") >= 0 }

// usedFraction returns the sum of the used fractions of a node's CPU and memory, in units of 2^-20.
func usedFraction(u *topology.Usage) uint64 {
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

// hashString is FNV-1a with a final mix. It is stable across versions and platforms.
func hashString(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return mix(h)
}

// mix is the splitmix64 finaliser.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
