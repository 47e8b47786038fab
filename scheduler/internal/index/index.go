// Package index finds the first node, in a given order, that may fit a request, without visiting
// the other nodes. The search is exact: it never skips a node that fits.
package index

import (
	"math/bits"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// Index keeps nodes in the order in which they should be filled.
//
// Entries are stored in blocks of up to 32. Blocks are sorted, but the entries in a block are not:
// a block is small enough to scan, and an entry can move within it at no cost. Up to 64 blocks
// form a row.
//
// Each entry has a bitmap in which bit s is set if the node's total free capacity covers request
// shape s. Blocks and rows hold the union of their entries' bitmaps, with one union per lane. A
// lane is a subset of the nodes to which a query can be restricted. A set bit in a union may be
// stale, and is cleared by a search that finds no matching entry. A clear bit is always correct.
type Index struct {
	source Source

	entries     []entry
	freeEntries []int32 // entries of removed nodes
	number      []int32 // by slot: 1 + the index of the node's entry, or 0

	blocks     []block
	freeBlocks []int32 // blocks without a row
	rows       []*row
	rowLow     bounds
	rowFits    [][]uint64 // by lane, then row

	lanes        []lane
	countedLanes int    // number of lanes that are narrowed by instance counts
	listed       []bool // scratch space for makeLane, by entry
	shapes       shapes
	clock        uint64 // counts queries, to evict the least recently used lane or shape
	log          *Log
	seen         uint64 // position in the log

	stats Stats
}

// Stats counts the work of all searches. It measures their cost independently of timing.
type Stats struct{ Rows, Blocks, Entries uint64 }

// entry is a node in the index. It fills one cache line.
type entry struct {
	hash  uint64 // the stable hash
	lanes uint64 // a bit for each lane that the node is in
	free  Vector
	slot  int32
	at    int32 // block*blockSize + position, or none or unlisted
}

// none is the result of a failed search, and the position of an entry without a node.
const none = -1

// unlisted is the position of an entry that fits no known shape and is therefore not stored in a
// block. Most nodes of a full fleet are unlisted and do not need to be sorted.
const unlisted = -2

// blockSize is the capacity of a block, and rowSize the capacity of a row.
const (
	blockSize = 32
	rowSize   = 64
	// fullBlock is the value of block.taken when a block is full.
	fullBlock = 1<<blockSize - 1
)

// block is an unordered set of entries. Empty positions fit no shape.
type block struct {
	taken uint32 // a bit for each position in use
	stale bool   // union may have extra bits
	valid uint64 // shapes for which fits has been computed
	union uint64 // union of fits
	ids   [blockSize]int32
	fits  [blockSize]uint64
	lanes [blockSize]uint64 // copies of entry.lanes
	keys  [blockSize]uint64
}

func (b *block) len() int { return bits.OnesCount32(b.taken) }

// row is a sorted list of blocks. low holds the lower bound of each block.
type row struct {
	blocks []int32
	low    bounds
	fits   [][rowSize]uint64 // by lane
}

// Source provides the nodes of an index, by slot.
type Source interface {
	// Slots returns the number of slots.
	Slots() int32
	// Node returns a node, or nil if the slot is vacant or excluded from the index.
	Node(slot int32) *berthv1.Node
	// Usage returns a node's usage.
	Usage(slot int32) *topology.Usage
	// Hash returns the stable hash that breaks ties between equal keys.
	Hash(slot int32) uint64
	// Key returns the sort key of a node with the given free capacity, or false to omit the node.
	Key(slot int32, free *Vector) (key uint64, ok bool)
}

// New returns an index that tracks the changes in log. The first call of Sync builds the index.
func New(nodes Source, log *Log) *Index {
	x := &Index{source: nodes, log: log}
	x.clear()
	return x
}

// Stats returns the work done so far.
func (x *Index) Stats() Stats { return x.stats }

// Free returns a node's free capacity as of the last Sync, or nil if the index omits the node.
func (x *Index) Free(slot int32) *Vector {
	if id := x.entryOf(slot); id != none && x.entries[id].at != none {
		return &x.entries[id].free
	}
	return nil
}

// clear removes all entries.
func (x *Index) clear() {
	for i := range x.entries {
		x.entries[i].at = none
	}
	x.blocks, x.freeBlocks, x.rows = x.blocks[:0], x.freeBlocks[:0], append(x.rows[:0], x.newRow())
	x.rowLow.clear()
	x.rowLow.insert(0, bound{})
	for l := range x.rowFits {
		x.rowFits[l] = append(x.rowFits[l][:0], 0)
	}
	x.rows[0].insert(0, x.newBlock(), bound{})
}

func (x *Index) newRow() *row {
	return &row{blocks: make([]int32, 0, rowSize), fits: make([][rowSize]uint64, len(x.lanes))}
}

func (x *Index) newBlock() int32 {
	if n := len(x.freeBlocks); n > 0 {
		b := x.freeBlocks[n-1]
		x.freeBlocks = x.freeBlocks[:n-1]
		x.blocks[b].valid = ^uint64(0)
		return b
	}
	x.blocks = append(x.blocks, block{valid: ^uint64(0)})
	return int32(len(x.blocks) - 1)
}

func (x *Index) boundOf(id int32, key uint64) bound {
	e := &x.entries[id]
	return bound{order{key, e.hash}, x.source.Node(e.slot)}
}

// keyOf returns the key of an entry that is in a block.
func (x *Index) keyOf(id int32) uint64 {
	at := x.entries[id].at
	return x.blocks[at/blockSize].keys[at%blockSize]
}

// locate returns the row and block that contain a position. That is the last block whose lower
// bound is at or before the position. The first block has no lower bound.
func (x *Index) locate(o order, node *berthv1.Node) (r, k int) {
	r = x.rowLow.upTo(o, node)
	return r, x.rows[r].low.upTo(o, node)
}

// set moves an entry to the block for key. word is the bitmap of the shapes that may fit. The
// argument was is the node's previous free capacity.
func (x *Index) set(id int32, key, word uint64, was *Vector) {
	e := &x.entries[id]
	at := e.at
	if at >= 0 && *was == e.free {
		if b := &x.blocks[at/blockSize]; b.keys[at%blockSize] == key && b.fits[at%blockSize] == word {
			return // the entry is unchanged, and any bits that Query.Refuse cleared are still correct
		}
	}
	if at >= 0 {
		x.vacate(at)
	}
	o, node := order{key, e.hash}, x.source.Node(e.slot)
	r, k := x.locate(o, node)
	if x.blocks[x.rows[r].blocks[k]].taken == fullBlock {
		x.split(r, k)
		r, k = x.locate(o, node)
	}
	x.put(x.rows[r].blocks[k], id, key, word)
	x.addToUnions(r, k, word, e.lanes)
	if at >= 0 && e.at/blockSize != at/blockSize {
		x.mergeIfSparse(at)
	}
}

func (x *Index) put(into, id int32, key, word uint64) {
	b, e := &x.blocks[into], &x.entries[id]
	i := bits.TrailingZeros32(^b.taken) % blockSize
	b.taken |= 1 << i
	b.ids[i], b.fits[i], b.lanes[i], b.keys[i] = id, word, e.lanes, key
	b.union |= word
	e.at = into*blockSize + int32(i)
}

// addToUnions adds an entry's bits to the unions of its block and row, in the given lanes.
func (x *Index) addToUnions(r, k int, word, in uint64) {
	row := x.rows[r]
	for ; in != 0; in &= in - 1 {
		l := bits.TrailingZeros64(in)
		row.fits[l][k] |= word
		x.rowFits[l][r] |= word
	}
}

// unlink removes an entry from its block, if it is in one. to is the new position, either none or
// unlisted.
func (x *Index) unlink(e *entry, to int32) {
	if e.at >= 0 {
		x.vacate(e.at)
		x.mergeIfSparse(e.at)
	}
	e.at = to
}

// vacate frees a position in a block.
func (x *Index) vacate(at int32) {
	b := &x.blocks[at/blockSize]
	b.taken &^= 1 << (at % blockSize)
	b.fits[at%blockSize], b.stale = 0, true
}

// updateUnion recomputes the block's union.
func (b *block) updateUnion() {
	b.union, b.stale = 0, false
	for i := 0; i < blockSize; i += 4 {
		b.union |= b.fits[i] | b.fits[i+1] | b.fits[i+2] | b.fits[i+3]
	}
}

// mergeIfSparse merges a block into a neighbour if the block is nearly empty after the entry at
// the given position was removed.
func (x *Index) mergeIfSparse(at int32) {
	b, i := &x.blocks[at/blockSize], at%blockSize
	if b.len() > blockSize/8 || len(x.blocks)-len(x.freeBlocks) == 1 {
		return
	}
	was := x.boundOf(b.ids[i], b.keys[i]) // vacate leaves ids and keys intact
	x.merge(x.locate(was.order, was.node))
}
