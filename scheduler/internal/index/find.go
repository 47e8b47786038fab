package index

import (
	"math/bits"
	"slices"
)

// find returns the first entry at or after q.from that may fit the shape and that the filter
// admits. It returns the constant none if there is no such entry.
func (x *Index) find(q *Query, filter Filter) int32 {
	bit := uint64(1) << q.shape
	i, k := 0, 0
	if q.from.node != nil {
		i, k = x.locate(q.from.order, q.from.node)
	}
	rowFits := x.rowFits[q.lane]
	for ; ; i, k = i+1, 0 {
		first := i
		for i < len(rowFits) && rowFits[i]&bit == 0 {
			i, k = i+1, 0
		}
		if x.stats.Rows += uint64(i - first); i == len(rowFits) {
			return -1
		}
		x.stats.Rows++
		w := x.rows[i]
		fits, mayHaveEntries := &w.fits[q.lane], k > 0
		for k = next(fits[:len(w.blocks)], k, bit); k < len(w.blocks); k = next(fits[:len(w.blocks)], k+1, bit) {
			if x.blocks[w.blocks[k]].prune(w, k, bit) {
				continue
			}
			entry, nonEmpty := x.searchBlock(q, filter, w.blocks[k])
			if entry >= 0 {
				return entry
			}
			if mayHaveEntries = mayHaveEntries || nonEmpty; !nonEmpty {
				x.updateUnions(w, k)
			}
		}
		if !mayHaveEntries {
			rowFits[i] = w.union(q.lane)
		}
	}
}

// next returns the index of the first word at or after k that has the bit set, or len(words). Most
// words do not have the bit, so next tests eight at a time.
func next(words []uint64, k int, bit uint64) int {
	rest := words[k:]
	for len(rest) >= 8 && (rest[0]|rest[1]|rest[2]|rest[3]|rest[4]|rest[5]|rest[6]|rest[7])&bit == 0 {
		rest = rest[8:]
	}
	for len(rest) > 0 && rest[0]&bit == 0 {
		rest = rest[1:]
	}
	return len(words) - len(rest)
}

// prune reports whether the search can skip the block because no entry has the bit set. If so, it
// clears the stale bits in the row's unions.
func (b *block) prune(w *row, k int, bit uint64) bool {
	if b.stale && b.union&bit != 0 {
		b.updateUnion()
	}
	have := b.union | ^b.valid
	if have&bit != 0 {
		return false
	}
	for l := range w.fits {
		w.fits[l][k] &= have
	}
	return true
}

// updateUnions recomputes a block's unions for all lanes and shapes, because a block with one
// stale bit probably has more.
func (x *Index) updateUnions(w *row, k int) {
	var union [maxLanes]uint64
	b := &x.blocks[w.blocks[k]]
	for i, word := range b.fits {
		in := b.lanes[i]
		union[0] |= word & -(in & 1)
		for in &^= 1; in != 0; in &= in - 1 {
			union[bits.TrailingZeros64(in)&(maxLanes-1)] |= word
		}
	}
	for l := range w.fits {
		w.fits[l][k] = union[l] | ^b.valid
	}
}

// union returns the union over a row's blocks for one lane.
func (w *row) union(l int) (union uint64) {
	for _, word := range w.fits[l][:len(w.blocks)] {
		union |= word
	}
	return union
}

// searchBlock returns the first matching entry of a block. nonEmpty reports whether the block has
// entries for the shape and lane, even if the filter or the position rules them out.
func (x *Index) searchBlock(q *Query, filter Filter, block int32) (best int32, nonEmpty bool) {
	x.stats.Blocks++
	b := &x.blocks[block]
	if b.valid>>q.shape&1 == 0 {
		x.validate(b, q.shape)
	}
	best = none
	var low uint64
	lane, all := uint64(1)<<(q.lane&(maxLanes-1)), filter == nil
	for fitting := b.fitting(q.shape); fitting != 0; fitting &= fitting - 1 {
		i := bits.TrailingZeros32(fitting) % blockSize
		if b.lanes[i]&lane == 0 {
			continue
		}
		x.stats.Entries++
		nonEmpty = true
		id := b.ids[i]
		switch key := b.keys[i]; {
		case key < q.from.key, best >= 0 && key > low, !all && !filter.Admits(x.entries[id].slot):
		case key == q.from.key && x.before(id, key, &q.from):
		case best < 0 || key < low || x.precedes(id, best, key):
			best, low = id, key
		}
	}
	return best, nonEmpty
}

// appendFollowing appends the slots of the matching entries that follow entry in its block, in
// reverse order.
func (x *Index) appendFollowing(q *Query, filter Filter, entry int32, into []int32) []int32 {
	b := &x.blocks[x.entries[entry].at/blockSize]
	first := x.keyOf(entry)
	lane, all := uint64(1)<<(q.lane&(maxLanes-1)), filter == nil
	var places [blockSize]int // positions in the block, in reverse order
	n := 0
	for fitting := b.fitting(q.shape); fitting != 0; fitting &= fitting - 1 {
		i := bits.TrailingZeros32(fitting) % blockSize
		id, key := b.ids[i], b.keys[i]
		if b.lanes[i]&lane == 0 || id == entry || key < first || key == first && x.precedes(id, entry, key) || !all && !filter.Admits(x.entries[id].slot) {
			continue
		}
		k := n
		for n++; k > 0; k-- {
			before := places[k-1] % blockSize
			if other := b.keys[before]; other > key || other == key && x.precedes(id, b.ids[before], key) {
				break
			}
			places[k] = before
		}
		places[k] = i
	}
	for _, i := range places[:n] {
		into = append(into, x.entries[b.ids[i%blockSize]].slot)
	}
	return into
}

// fitting returns a bit for each entry that may fit a shape. It avoids unpredictable branches, and
// gathers four quarters of the block in parallel to shorten the dependency chain.
func (b *block) fitting(shape int) uint32 {
	const part = blockSize / 4
	s := uint64(1) << (shape & 63)
	var first, second, third, last uint64
	for i := part - 1; i >= 0; i-- {
		first = bits.RotateLeft64(first, 1) | b.fits[i]&s
		second = bits.RotateLeft64(second, 1) | b.fits[i+part]&s
		third = bits.RotateLeft64(third, 1) | b.fits[i+2*part]&s
		last = bits.RotateLeft64(last, 1) | b.fits[i+3*part]&s
	}
	all := first | bits.RotateLeft64(second, part) | bits.RotateLeft64(third, 2*part) | bits.RotateLeft64(last, 3*part)
	return uint32(bits.RotateLeft64(all, -shape))
}

// boolToBit returns 1 for true and 0 for false.
func boolToBit(b bool) (n uint32) {
	if b {
		n = 1
	}
	return n
}

func (x *Index) before(id int32, key uint64, b *bound) bool {
	own := x.boundOf(id, key)
	return own.compare(b) < 0
}

// precedes reports whether a sorts before b. Both have the given key.
func (x *Index) precedes(a, b int32, key uint64) bool {
	if s, t := x.entries[a].hash, x.entries[b].hash; s != t {
		return s < t
	}
	low := x.boundOf(b, key)
	return x.before(a, key, &low)
}

// validate computes a block's bits for a new shape.
func (x *Index) validate(b *block, shape int) {
	for rest := b.taken; rest != 0; rest &= rest - 1 {
		i := bits.TrailingZeros32(rest)
		if b.fits[i] &^= 1 << shape; x.mayFit(&x.entries[b.ids[i]], shape) {
			b.fits[i] |= 1 << shape
		}
	}
	b.valid |= 1 << shape
	b.updateUnion()
}

// extend returns s with length n. It keeps the content of s up to its capacity.
func extend[T any](s []T, n int) []T {
	return slices.Grow(s[:cap(s)], max(n-cap(s), 0))[:n]
}
