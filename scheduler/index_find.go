package scheduler

import (
	"math/bits"

	"github.com/berthd/berth/topology"
)

// lane is the nodes that pass one group's static checks, by the group's view of the
// fleet: all of them, or those with so many instances of a crowded group, often none.
type lane struct {
	view  *staticView
	own   *instances // nil: all
	level int32
	used  uint64
}

func (l *lane) has(slot int32) bool { return l.own.is(slot, l.level) && l.view.ok.has(slot) }

func (l *lane) is(v *staticView, own *instances, level int32) bool {
	return l.view == v && l.own == own && l.level == level
}

// maxLanes bounds the lanes of an index; the least recently used gives way. maxLevels
// bounds those by the instances of a group, which give way only when nobody has asked for
// them for the last keepLevel queries: it costs a look at every entry to make one.
const (
	maxLanes  = 64
	maxLevels = 16
	keepLevel = 4096
)

// query is what a run asks of an index.
type query struct {
	x           *index
	shape, lane int
	// from is where to begin: nothing before it can be the answer.
	from bound
}

// ask prepares the query of a group, on the nodes of its view; where own is not nil, on
// those with so many of these instances.
func (q *query) ask(x *index, k *knownGroup, v *staticView, own *instances, level int32) {
	x.clock++
	q.x, q.shape = x, k.shapeIn(x)
	x.sync()
	q.lane, q.from = k.laneIn(x, v, own, level), bound{}
}

// shapeOf gives the number of a group's shape, and learns it first where it is new: all
// may fit then, until somebody looks. Entries come in from outside that have room for it;
// there are none where one of the known shapes needs no more in any dimension.
func (x *index) shapeOf(g *Group) int {
	if s, known := x.shapes.number[g.shape]; known {
		x.shapes.used[s] = x.clock
		return s
	}
	least := x.shapes.least(g)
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
	for id := 0; least && id < len(x.entries); id++ {
		if e := &x.entries[id]; e.at == outside && e.left.covers(&g.floor) {
			x.update(e.slot)
		}
	}
	return s
}

// laneOf gives the number of a lane, and makes it where it is new.
func (x *index) laneOf(v *staticView, own *instances, level int32) int {
	kind, oldest := 0, -1 // lanes of the same kind
	for l := range x.lanes {
		at := &x.lanes[l]
		if at.is(v, own, level) {
			at.used = x.clock
			return l
		}
		if (at.own == nil) == (own == nil) {
			if kind++; oldest < 0 || at.used < x.lanes[oldest].used {
				oldest = l
			}
		}
	}
	most := maxLanes - maxLevels
	if own != nil {
		if most = maxLevels; kind == most && x.clock-x.lanes[oldest].used < keepLevel {
			return x.laneOf(v, nil, 0)
		}
	}
	if kind < most {
		oldest = len(x.lanes)
		x.addLane()
		if own != nil {
			x.levels++
		}
	}
	x.makeLane(oldest, lane{v, own, level, x.clock})
	return oldest
}

func (x *index) addLane() {
	x.lanes = append(x.lanes, lane{})
	x.rowFits = append(x.rowFits, make([]uint64, len(x.rows)))
	for _, w := range x.rows {
		w.fits = append(w.fits, [fan]uint64{})
	}
}

// makeLane puts a lane in the l-th place: all may fit in it, until somebody looks.
func (x *index) makeLane(l int, is lane) {
	x.lanes[l] = is
	// Entries and blocks are each gone through in the order in which they lie in memory.
	x.listed = resize(x.listed, max(len(x.entries), 1))
	bit, listed := uint64(1)<<l, x.listed
	for i := range x.entries {
		e := &x.entries[i]
		listed[i] = is.has(e.slot)
		e.in = e.in&^bit | bit&-uint64(one(listed[i]))
	}
	for k := range x.blocks {
		b := &x.blocks[k]
		for i, id := range &b.ids {
			b.in[i] = b.in[i]&^bit | bit&-uint64(one(listed[id]))
		}
	}
	for r, w := range x.rows {
		x.rowFits[l][r] = ^uint64(0)
		for k := range w.fits[l] {
			w.fits[l][k] = ^uint64(0)
		}
	}
}

// relist finds out anew which lanes an entry is in.
func (x *index) relist(id int32) {
	e := &x.entries[id]
	if e.at == none {
		return
	}
	was := e.in
	if e.in = x.lanesOf(e.slot); e.at < 0 {
		return
	}
	b, i := &x.blocks[e.at/depth], e.at%depth
	b.in[i] = e.in
	if gained := e.in &^ was; gained != 0 {
		r, k := x.locate(order{b.keys[i], e.tie}, x.f.nodes[e.slot].node)
		x.unite(r, k, b.fits[i], gained)
	}
}

// find gives the first entry from q.from on that the shape may fit on and the run
// admits; -1: there is none.
func (x *index) find(r *run, q *query) int32 {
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
		if x.looked.rows += uint64(i - first); i == len(rowFits) {
			return -1
		}
		x.looked.rows++
		w := x.rows[i]
		fits, left := &w.fits[q.lane], k > 0
		for k = next(fits[:len(w.blocks)], k, bit); k < len(w.blocks); k = next(fits[:len(w.blocks)], k+1, bit) {
			if x.blocks[w.blocks[k]].clears(w, k, bit) {
				continue
			}
			entry, any := x.look(r, q, w.blocks[k])
			if entry >= 0 {
				return entry
			}
			if left = left || any; !any {
				x.sum(w, k)
			}
		}
		if !left {
			rowFits[i] = w.sum(q.lane)
		}
	}
}

// next is the place of the first word from k on that has a bit; behind the last: there is none. Most have
// not, so it looks at eight at a time.
func next(words []uint64, k int, bit uint64) int {
	left := words[k:]
	for len(left) >= 8 && (left[0]|left[1]|left[2]|left[3]|left[4]|left[5]|left[6]|left[7])&bit == 0 {
		left = left[8:]
	}
	for len(left) > 0 && left[0]&bit == 0 {
		left = left[1:]
	}
	return len(words) - len(left)
}

// clears says that no entry of a block has a bit, and has its row know.
func (b *block) clears(w *row, k int, bit uint64) bool {
	if b.stale && b.any&bit != 0 {
		b.unite()
	}
	have := b.any | ^b.valid
	if have&bit != 0 {
		return false
	}
	for l := range w.fits {
		w.fits[l][k] &= have
	}
	return true
}

// lanesOf gives a bit for each lane that a node is in.
func (x *index) lanesOf(slot int32) (in uint64) {
	for l := range x.lanes {
		if x.lanes[l].has(slot) {
			in |= 1 << l
		}
	}
	return in
}

// sum makes what is known of a block anew, for all lanes and shapes: where one bit was
// out of date others are.
func (x *index) sum(w *row, k int) {
	var union [maxLanes]uint64
	b := &x.blocks[w.blocks[k]]
	for i, word := range b.fits {
		in := b.in[i]
		union[0] |= word & -(in & 1)
		for in &^= 1; in != 0; in &= in - 1 {
			union[bits.TrailingZeros64(in)&(maxLanes-1)] |= word
		}
	}
	for l := range w.fits {
		w.fits[l][k] = union[l] | ^b.valid
	}
}

// sum is what is known of a row's blocks.
func (w *row) sum(l int) (union uint64) {
	for _, word := range w.fits[l][:len(w.blocks)] {
		union |= word
	}
	return union
}

// look gives the first entry of a block; any says that there are some that the run does
// not admit, or that lie before the beginning.
func (x *index) look(r *run, q *query, block int32) (best int32, any bool) {
	x.looked.blocks++
	b := &x.blocks[block]
	if b.valid>>q.shape&1 == 0 {
		x.validate(b, q.shape)
	}
	best = none
	var low uint64
	lane, all := uint64(1)<<(q.lane&(maxLanes-1)), r.admitsAll()
	for fitting := b.fitting(q.shape); fitting != 0; fitting &= fitting - 1 {
		i := bits.TrailingZeros32(fitting) % depth
		if b.in[i]&lane == 0 {
			continue
		}
		x.looked.entries++
		any = true
		id := b.ids[i]
		switch key := b.keys[i]; {
		case key < q.from.key, best >= 0 && key > low, !all && !r.admits(x.entries[id].slot):
		case key == q.from.key && x.before(id, key, &q.from):
		case best < 0 || key < low || x.precedes(id, best, key):
			best, low = id, key
		}
	}
	return best, any
}

// after gives the entries that come after one in its block and that look would give, the last first.
func (x *index) after(r *run, q *query, entry int32, into []int32) []int32 {
	b := &x.blocks[x.entries[entry].at/depth]
	first := x.keyOf(entry)
	lane, all := uint64(1)<<(q.lane&(maxLanes-1)), r.admitsAll()
	var places [depth]int // in the block, of the last first
	n := 0
	for fitting := b.fitting(q.shape); fitting != 0; fitting &= fitting - 1 {
		i := bits.TrailingZeros32(fitting) % depth
		id, key := b.ids[i], b.keys[i]
		if b.in[i]&lane == 0 || id == entry || key < first || key == first && x.precedes(id, entry, key) || !all && !r.admits(x.entries[id].slot) {
			continue
		}
		topology.Prefetch(&x.entries[id])
		k := n
		for n++; k > 0; k-- {
			before := places[k-1] % depth
			if other := b.keys[before]; other > key || other == key && x.precedes(id, b.ids[before], key) {
				break
			}
			places[k] = before
		}
		places[k] = i
	}
	for _, i := range places[:n] {
		into = append(into, b.ids[i%depth])
	}
	return into
}

// fitting gives a bit for each entry that a shape may fit on. Nobody can foretell which
// those are: so it has no branch. Bits are gathered where the shape has its own, from four parts
// of the block side by side: each step has to wait for the one before.
func (b *block) fitting(shape int) uint32 {
	const part = depth / 4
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

// one is 1 for true.
func one(is bool) (n uint32) {
	if is {
		n = 1
	}
	return n
}

func (x *index) before(id int32, key uint64, b *bound) bool {
	own := x.boundOf(id, key)
	return own.compare(b) < 0
}

// precedes says which of two entries with the same key comes first.
func (x *index) precedes(a, b int32, key uint64) bool {
	if s, t := x.entries[a].tie, x.entries[b].tie; s != t {
		return s < t
	}
	low := x.boundOf(b, key)
	return x.before(a, key, &low)
}

// validate makes a block's bits for a shape that is new to it.
func (x *index) validate(b *block, shape int) {
	for left := b.taken; left != 0; left &= left - 1 {
		i := bits.TrailingZeros32(left)
		if b.fits[i] &^= 1 << shape; x.mayFit(&x.entries[b.ids[i]], shape) {
			b.fits[i] |= 1 << shape
		}
	}
	b.valid |= 1 << shape
	b.unite()
}

// refuse notes that the shape does not fit on an entry's node, whatever the sums say:
// nobody tries again before something changes there.
func (x *index) refuse(id int32, shape int) {
	if at := x.entries[id].at; at >= 0 {
		b := &x.blocks[at/depth]
		b.fits[at%depth] &^= 1 << shape
		b.stale = true
	}
}
