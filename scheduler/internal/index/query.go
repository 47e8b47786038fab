package index

import "github.com/berthd/berth/scheduler/internal/slotset"

// Query is a search for the nodes that may fit one shape, in index order. The zero value is inactive.
type Query struct {
	x           *Index
	shape, lane int
	// from is the position at which the search resumes. All earlier nodes have been ruled out.
	from bound
}

// Hint caches the numbers of a group's shape and lane between queries. It is checked before use,
// so the zero value and a hint from another index are safe.
type Hint struct{ shape, lane int }

// Filter rejects nodes for reasons that the index does not know.
type Filter interface {
	// Admits reports whether the search may return the node.
	Admits(slot int32) bool
}

// Start synchronises x and begins a search for the shape. SetLane must be called next.
func (q *Query) Start(x *Index, shape *Shape, h *Hint) {
	x.clock++
	if s := &x.shapes; s.registered>>h.shape&1 == 0 || s.names[h.shape] != shape.Key {
		h.shape = x.shapeOf(shape)
	}
	x.shapes.used[h.shape] = x.clock
	x.Sync()
	q.x, q.shape, q.from = x, h.shape, bound{}
}

// SetLane restricts the search to a set of nodes. If counts is not nil, the index may also skip
// the nodes whose count differs from level. This is only an optimisation, so the Filter must still
// reject those nodes.
func (q *Query) SetLane(nodes NodeSet, counts *slotset.Counts, level int32, h *Hint) {
	x := q.x
	if h.lane >= len(x.lanes) || !x.lanes[h.lane].is(nodes, counts, level) {
		h.lane = x.laneOf(nodes, counts, level)
	}
	x.lanes[h.lane].used, q.lane = x.clock, h.lane
}

// Index returns the index that is being searched, or nil.
func (q *Query) Index() *Index { return q.x }

// Stop makes the query inactive.
func (q *Query) Stop() { q.x = nil }

// Rewind makes the next Find start at the first node.
func (q *Query) Rewind() { q.from = bound{} }

// Find returns the first node, from the current position on, that may fit the shape and that the
// filter admits, or -1. A nil filter admits all nodes.
func (q *Query) Find(f Filter) (slot int32) {
	if id := q.x.find(q, f); id != none {
		return q.x.entries[id].slot
	}
	return none
}

// Following appends the matching slots that follow slot in its block, in reverse order. The result
// is valid until the next Sync.
func (q *Query) Following(slot int32, f Filter, into []int32) []int32 {
	return q.x.appendFollowing(q, f, q.x.entryOf(slot), into)
}

// MoveTo sets the current position to a node that the query has returned, and returns the node's
// key and hash.
func (q *Query) MoveTo(slot int32) (key, hash uint64) {
	id := q.x.entryOf(slot)
	q.from = bound{order{q.x.keyOf(id), q.x.entries[id].hash}, q.x.source.Node(slot)}
	return q.from.key, q.from.hash
}

// Refuse records that the shape does not fit a node although the node's total free capacity
// suffices. Searches for the shape skip the node until its usage changes.
func (q *Query) Refuse(slot int32) {
	id := q.x.entryOf(slot)
	if id == none {
		return
	}
	if at := q.x.entries[id].at; at >= 0 {
		b := &q.x.blocks[at/blockSize]
		b.fits[at%blockSize] &^= 1 << q.shape
		b.stale = true
	}
}
