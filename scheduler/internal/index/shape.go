package index

import (
	"math"
	"math/bits"
)

// maxShapes is the number of shapes that an index tracks, one bit each.
const maxShapes = 64

// shapes holds the recently requested shapes.
type shapes struct {
	number     map[string]int
	names      [maxShapes]string
	needs      [maxShapes]Vector
	used       [maxShapes]uint64
	levels     [Dims]levels
	active     []int // dimensions that any shape needs
	registered uint64
	inCell     uint64 // shapes that need a single cell
	// leastInCell is the smallest CPU requirement among the single-cell shapes.
	leastInCell uint64
}

// levels is the lookup table for one dimension. It maps a free amount to the shapes that require
// at most that amount.
type levels struct {
	start [numBuckets]uint8    // the level of each bucket's lowest amount
	all   [maxShapes + 1]level // ascending
}

// level is a range of amounts that cover the same shapes.
type level struct {
	top    uint32 // the highest amount
	shapes uint64
}

// numBuckets is the number of logarithmic buckets for amounts. There are eight buckets per power
// of two, so the exact level of an amount is only a few steps from the first level of its bucket.
const numBuckets = 233

func bucketOf(v uint32) int {
	n := uint64(v) + 8 // avoids a special case for small amounts
	shift := bits.Len64(n) - 4
	return (shift-1)<<3 + int(n>>(shift&63))
}

// lowest returns the smallest amount in a bucket.
func lowest(bucket int) uint32 {
	return uint32(uint64(8+bucket&7)<<(bucket>>3) - 8)
}

// fitting returns a bit for each shape that v covers.
func (s *shapes) fitting(v *Vector) uint64 {
	word := s.registered
	for _, d := range s.active {
		word &= s.levels[d].mask(v[d])
	}
	return word
}

// mask returns the shapes that an amount covers.
func (l *levels) mask(v uint32) uint64 {
	k := l.start[bucketOf(v)]
	for l.all[k].top < v {
		k++
	}
	return l.all[k].shapes
}

// add registers a shape and returns its number. If all numbers are in use, it evicts the least
// recently used shape.
func (s *shapes) add(g *Shape, clock uint64) int {
	if s.number == nil {
		s.number = map[string]int{}
	}
	i := bits.TrailingZeros64(^s.registered)
	if i == maxShapes {
		i = 0
		for k := range s.used {
			if s.used[k] < s.used[i] {
				i = k
			}
		}
		delete(s.number, s.names[i])
	}
	s.number[g.Key], s.names[i], s.needs[i], s.used[i] = i, g.Key, g.Floor, clock
	s.registered |= 1 << i
	if s.inCell &^= 1 << i; g.inCell {
		s.inCell |= 1 << i
	}
	s.leastInCell = math.MaxUint64
	for rest := s.inCell; rest != 0; rest &= rest - 1 {
		s.leastInCell = min(s.leastInCell, uint64(s.needs[bits.TrailingZeros64(rest)][CPU]))
	}
	s.active = s.active[:0]
	for d := range s.levels {
		if s.levels[d].build(s, d) {
			s.active = append(s.active, d)
		}
	}
	return i
}

// mayFitUnlisted reports whether g might fit a node that no known shape fits. That is impossible
// if g needs at least as much as a known shape. Known single-cell shapes are considered only if g
// is also single-cell, because a node's total capacity may suffice when no single cell does.
func (s *shapes) mayFitUnlisted(g *Shape) bool {
	candidates := s.registered
	if !g.inCell {
		candidates &^= s.inCell
	}
	for ; candidates != 0; candidates &= candidates - 1 {
		if g.Floor.Covers(&s.needs[bits.TrailingZeros64(candidates)]) {
			return false
		}
	}
	return true
}

// build builds the levels of a dimension. It reports false if no shape needs the dimension.
func (l *levels) build(s *shapes, d int) bool {
	for k, from := 0, uint32(0); ; k++ {
		at := level{top: math.MaxUint32}
		for rest := s.registered; rest != 0; rest &= rest - 1 {
			i := bits.TrailingZeros64(rest)
			if n := s.needs[i][d]; n <= from || d == Threads && n == s.needs[i][Cores] { // no node has fewer threads than cores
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
	return l.all[0].shapes != s.registered
}

// shapeOf returns the number of a shape, and registers the shape if it is new. A new shape's bit
// is initially set in all unions, and the unlisted entries that may fit the shape are added to
// blocks.
func (x *Index) shapeOf(g *Shape) int {
	if s, ok := x.shapes.number[g.Key]; ok {
		x.shapes.used[s] = x.clock
		return s
	}
	recheckUnlisted := x.shapes.mayFitUnlisted(g)
	s := x.shapes.add(g, x.clock)
	bit := uint64(1) << s
	for b := range x.blocks {
		x.blocks[b].valid &^= bit
	}
	for _, w := range x.rows {
		for l := range w.fits {
			for k := range w.blocks {
				w.fits[l][k] |= bit
			}
		}
	}
	for l := range x.rowFits {
		for r := range x.rowFits[l] {
			x.rowFits[l][r] |= bit
		}
	}
	for id := 0; recheckUnlisted && id < len(x.entries); id++ {
		if e := &x.entries[id]; e.at == unlisted && e.free.Covers(&g.Floor) {
			x.update(e.slot)
		}
	}
	return s
}
