package index

import (
	"math/bits"
	"slices"
)

// split divides a full block into two halves.
func (x *Index) split(r, k int) {
	if len(x.rows[r].blocks) == rowSize {
		x.splitRow(r)
		if k >= rowSize/2 {
			r, k = r+1, k-rowSize/2
		}
	}
	row := x.rows[r]
	var all [blockSize]bound
	lower := row.blocks[k]
	for i := range all {
		b := &x.blocks[lower]
		all[i] = x.boundOf(b.ids[i], b.keys[i])
	}
	sorted := all
	slices.SortFunc(sorted[:], func(a, b bound) int { return a.compare(&b) })
	middle := sorted[blockSize/2]
	upper := x.newBlock()
	b := &x.blocks[lower]
	x.blocks[upper].valid = b.valid
	for i := range all {
		if all[i].compare(&middle) >= 0 {
			x.put(upper, b.ids[i], b.keys[i], b.fits[i])
			b.fits[i] = 0
			b.taken &^= 1 << i
		}
	}
	b.updateUnion()
	row.insert(k+1, upper, middle)
	for l := range row.fits {
		row.fits[l][k+1] = row.fits[l][k]
	}
}

// insert adds a block at position k. The caller sets its unions.
func (w *row) insert(k int, block int32, low bound) {
	w.blocks = slices.Insert(w.blocks, k, block)
	w.low.insert(k, low)
	for l := range w.fits {
		copy(w.fits[l][k+1:], w.fits[l][k:])
	}
}

func (w *row) remove(k int) {
	w.blocks = slices.Delete(w.blocks, k, k+1)
	w.low.remove(k, k+1)
	for l := range w.fits {
		copy(w.fits[l][k:], w.fits[l][k+1:])
	}
}

// splitRow divides a full row into two halves.
func (x *Index) splitRow(r int) {
	old, upper := x.rows[r], x.newRow()
	for k := rowSize / 2; k < rowSize; k++ {
		upper.insert(k-rowSize/2, old.blocks[k], old.low.at(k))
		for l := range old.fits {
			upper.fits[l][k-rowSize/2] = old.fits[l][k]
		}
	}
	old.blocks = old.blocks[:rowSize/2]
	old.low.remove(rowSize/2, rowSize)
	x.insertRow(r+1, upper)
	for l := range x.rowFits {
		x.rowFits[l][r+1] = x.rowFits[l][r]
	}
}

// insertRow adds a row at position r. The caller sets its unions.
func (x *Index) insertRow(r int, w *row) {
	x.rows = slices.Insert(x.rows, r, w)
	x.rowLow.insert(r, w.low.at(0))
	for l := range x.rowFits {
		x.rowFits[l] = slices.Insert(x.rowFits[l], r, 0)
	}
}

// merge combines a block with a neighbour in its row if together they are at most half full. An
// empty block is always removed, unless it is the only one.
func (x *Index) merge(r, k int) {
	row := x.rows[r]
	block := row.blocks[k]
	for _, other := range [2]int{k - 1, k + 1} {
		if other < 0 || other >= len(row.blocks) || x.blocks[row.blocks[other]].len()+x.blocks[block].len() > blockSize/2 {
			continue
		}
		low, high := min(k, other), max(k, other)
		into, from := row.blocks[low], &x.blocks[row.blocks[high]]
		for rest := from.taken; rest != 0; rest &= rest - 1 {
			i := bits.TrailingZeros32(rest)
			x.put(into, from.ids[i], from.keys[i], from.fits[i])
		}
		x.blocks[into].valid &= from.valid
		for l := range row.fits {
			row.fits[l][low] |= row.fits[l][high]
		}
		x.removeBlock(r, high)
		return
	}
	if x.blocks[block].taken == 0 && (len(row.blocks) > 1 || len(x.rows) > 1) {
		x.removeBlock(r, k)
	}
}

// removeBlock removes a block from its row, and the row if that leaves it empty.
func (x *Index) removeBlock(r, k int) {
	row := x.rows[r]
	block := row.blocks[k]
	x.blocks[block].taken, x.blocks[block].union, x.blocks[block].fits = 0, 0, [blockSize]uint64{}
	x.freeBlocks = append(x.freeBlocks, block)
	if row.remove(k); len(row.blocks) > 0 {
		return
	}
	x.rows = slices.Delete(x.rows, r, r+1)
	x.rowLow.remove(r, r+1)
	for l := range x.rowFits {
		x.rowFits[l] = slices.Delete(x.rowFits[l], r, r+1)
	}
}
