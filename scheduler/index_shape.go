package scheduler

import (
	"math"
	"math/bits"
)

// vector is what is left of a node or a cell at a glance (of cells only what lies in them:
// inCells), or what a shape needs of it at least, by dimension. Where the need exceeds what is
// left the shape does not fit; the other way round it may. Numbers beyond 32 bits count as the
// largest.
type vector [dims]uint32

const (
	dimMilli   = iota // CPU
	dimMemory         // MiB
	dimCores          // whole free cores
	dimThreads        // free threads
	dimPages          // MiB of hugepages of all sizes
	dimDisk           // MiB
	dimGPUs           // free whole devices that compute: GPUs and their slices
	dimDevices        // free whole devices of other kinds
	dimShare          // the most that is left of a device that can be shared
	dimVacant         // 1: nothing is granted on the node
	dims

	inCells = dimDisk // those before it are of cells, too
)

func saturate(n uint64) uint32 { return uint32(min(n, math.MaxUint32)) }

// covers says whether v is at least n in every dimension.
func (v *vector) covers(n *vector) bool {
	for d := range v {
		if v[d] < n[d] {
			return false
		}
	}
	return true
}

// maxShapes is how many shapes an index knows at a time: one bit each.
const maxShapes = 64

// shapes are the needs that were asked for of late. Groups that need the same share one.
type shapes struct {
	number map[string]int
	names  [maxShapes]string
	needs  [maxShapes]vector
	used   [maxShapes]uint64
	levels [dims]levels
	active []int // dimensions in which anybody needs anything
	known  uint64
	inCell uint64 // those that must lie in one cell
	// leastInCell is the least milli that any of those needs.
	leastInCell uint64
}

// levels tell for a number which shapes need no more than it in one dimension.
type levels struct {
	start [numBuckets]uint8    // the level of each bucket's lowest number
	all   [maxShapes + 1]level // ascending
}

// level is the numbers that have room for the same shapes.
type level struct {
	top    uint32 // the highest of them
	shapes uint64
}

// Numbers fall into buckets of an eighth of their magnitude; from a bucket's first level
// there are few steps to the exact one.
const numBuckets = 233

func bucketOf(v uint32) int {
	n := uint64(v) + 8 // so that small numbers are no case of their own
	shift := bits.Len64(n) - 4
	return (shift-1)<<3 + int(n>>(shift&63))
}

// lowest is the smallest number in a bucket.
func lowest(bucket int) uint32 {
	return uint32(uint64(8+bucket&7)<<(bucket>>3) - 8)
}

// fitting gives a bit for each shape that the sums leave room for.
func (s *shapes) fitting(v *vector) uint64 {
	word := s.known
	for _, d := range s.active {
		word &= s.levels[d].mask(v[d])
	}
	return word
}

// mask gives the shapes that a number is enough for. It is mostly on its bucket's first level.
func (l *levels) mask(v uint32) uint64 {
	k := l.start[bucketOf(v)]
	for l.all[k].top < v {
		k++
	}
	return l.all[k].shapes
}

// add learns a shape, in the place of the least recently used one where there are many,
// and gives its number.
func (s *shapes) add(g *Group, now uint64) int {
	if s.number == nil {
		s.number = map[string]int{}
	}
	i := bits.TrailingZeros64(^s.known)
	if i == maxShapes {
		i = 0
		for k := range s.used {
			if s.used[k] < s.used[i] {
				i = k
			}
		}
		delete(s.number, s.names[i])
	}
	s.number[g.shape], s.names[i], s.needs[i], s.used[i] = i, g.shape, g.floor, now
	s.known |= 1 << i
	if s.inCell &^= 1 << i; g.inCell {
		s.inCell |= 1 << i
	}
	s.leastInCell = math.MaxUint64
	for left := s.inCell; left != 0; left &= left - 1 {
		s.leastInCell = min(s.leastInCell, uint64(s.needs[bits.TrailingZeros64(left)][dimMilli]))
	}
	s.active = s.active[:0]
	for d := range s.levels {
		if s.levels[d].learn(s, d) {
			s.active = append(s.active, d)
		}
	}
	return i
}

// least says that none of the known shapes needs no more than this one in any dimension. Those that
// must lie in a cell say nothing of others: a node may have room that no cell of it has.
func (s *shapes) least(g *Group) bool {
	known := s.known
	if !g.inCell {
		known &^= s.inCell
	}
	for ; known != 0; known &= known - 1 {
		if g.floor.covers(&s.needs[bits.TrailingZeros64(known)]) {
			return false
		}
	}
	return true
}

// learn makes the levels of a dimension; false: nobody needs anything of it.
func (l *levels) learn(s *shapes, d int) bool {
	for k, from := 0, uint32(0); ; k++ {
		at := level{top: math.MaxUint32}
		for left := s.known; left != 0; left &= left - 1 {
			i := bits.TrailingZeros64(left)
			if n := s.needs[i][d]; n <= from || d == dimThreads && n == s.needs[i][dimCores] { // no node has fewer threads than cores
				at.shapes |= 1 << i
			} else {
				at.top = min(at.top, n-1)
			}
		}
		if l.all[k], from = at, at.top+1; at.top == math.MaxUint32 {
			break
		}
	}
	k := uint8(0)
	for b := range l.start {
		for l.all[k].top < lowest(b) {
			k++
		}
		l.start[b] = k
	}
	return l.all[0].shapes != s.known
}
