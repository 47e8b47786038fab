package index

import "github.com/berthd/berth/scheduler/internal/slotset"

// NodeSet is the nodes that pass a group's static checks. Implementations must be comparable.
type NodeSet interface {
	// Has reports whether the set contains a node.
	Has(slot int32) bool
	// Refresh brings the set up to date after static changes.
	Refresh()
}

// lane is a subset of the nodes that has its own shape unions, so that a search can skip all other
// nodes. It contains the nodes of a NodeSet. If counts is set, it contains only those that run
// exactly level instances of a group.
type lane struct {
	nodes  NodeSet
	counts *slotset.Counts // nil if not narrowed
	level  int32
	used   uint64
}

func (l *lane) has(slot int32) bool {
	return (l.counts == nil || l.counts.Is(slot, l.level)) && l.nodes.Has(slot)
}

func (l *lane) is(v NodeSet, counts *slotset.Counts, level int32) bool {
	return l.nodes == v && l.counts == counts && l.level == level
}

// maxLanes limits the number of lanes in an index. The least recently used lane is evicted.
// maxCountedLanes limits the lanes that are narrowed by instance counts. Building a lane visits
// every entry, so such a lane is evicted only after minCountedLaneAge queries have not used it.
const (
	maxLanes          = 64
	maxCountedLanes   = 16
	minCountedLaneAge = 4096
)

// laneOf returns the number of a lane, and creates it if necessary.
func (x *Index) laneOf(v NodeSet, counts *slotset.Counts, level int32) int {
	sameKind, oldest := 0, -1 // lanes with and without counts have separate limits
	for l := range x.lanes {
		at := &x.lanes[l]
		if at.is(v, counts, level) {
			at.used = x.clock
			return l
		}
		if (at.counts == nil) == (counts == nil) {
			if sameKind++; oldest < 0 || at.used < x.lanes[oldest].used {
				oldest = l
			}
		}
	}
	limit := maxLanes - maxCountedLanes
	if counts != nil {
		if limit = maxCountedLanes; sameKind == limit && x.clock-x.lanes[oldest].used < minCountedLaneAge {
			return x.laneOf(v, nil, 0)
		}
	}
	if sameKind < limit {
		oldest = len(x.lanes)
		x.addLane()
		if counts != nil {
			x.countedLanes++
		}
	}
	x.makeLane(oldest, lane{v, counts, level, x.clock})
	return oldest
}

func (x *Index) addLane() {
	x.lanes = append(x.lanes, lane{})
	x.rowFits = append(x.rowFits, make([]uint64, len(x.rows)))
	for _, w := range x.rows {
		w.fits = append(w.fits, [rowSize]uint64{})
	}
}

// makeLane installs a lane as number l. Its unions start with all bits set.
func (x *Index) makeLane(l int, ln lane) {
	x.lanes[l] = ln
	// Visit entries and blocks in memory order.
	x.listed = extend(x.listed, max(len(x.entries), 1))
	bit, listed := uint64(1)<<l, x.listed
	for i := range x.entries {
		e := &x.entries[i]
		listed[i] = ln.has(e.slot)
		e.lanes = e.lanes&^bit | bit&-uint64(boolToBit(listed[i]))
	}
	for k := range x.blocks {
		b := &x.blocks[k]
		for i, id := range &b.ids {
			b.lanes[i] = b.lanes[i]&^bit | bit&-uint64(boolToBit(listed[id]))
		}
	}
	for r, w := range x.rows {
		x.rowFits[l][r] = ^uint64(0)
		for k := range w.fits[l] {
			w.fits[l][k] = ^uint64(0)
		}
	}
}

// updateLanes recomputes the lanes of an entry.
func (x *Index) updateLanes(id int32) {
	e := &x.entries[id]
	if e.at == none {
		return
	}
	was := e.lanes
	if e.lanes = x.lanesOf(e.slot); e.at < 0 {
		return
	}
	b, i := &x.blocks[e.at/blockSize], e.at%blockSize
	b.lanes[i] = e.lanes
	if gained := e.lanes &^ was; gained != 0 {
		r, k := x.locate(order{b.keys[i], e.hash}, x.source.Node(e.slot))
		x.addToUnions(r, k, b.fits[i], gained)
	}
}

// lanesOf returns a bit for each lane that contains a node.
func (x *Index) lanesOf(slot int32) (in uint64) {
	for l := range x.lanes {
		if x.lanes[l].has(slot) {
			in |= 1 << l
		}
	}
	return in
}
