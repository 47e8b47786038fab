package scheduler

import (
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/index"
)

// run is the search for the nodes of one ask. The next node comes from one of three sources: the
// node of the previous instance, if it is certain to still rank first; the index, searched one
// tier of terms at a time; or a heap of the nodes that the ask names or penalises.
type run struct {
	f        *Fleet
	ask      *Ask
	g        *Group
	askIndex int

	view        *staticView
	terms       terms
	own         *instances   // the group's; nil if it has none
	hosts       []*instances // distinct_hosts excludes their nodes
	only        map[int32]bool
	marks       []mark // by slot; see scratch.marks
	stamp       uint64
	rated       bool // nodes are ranked by GPU ratings
	marked      bool // marks is in use
	indexed     bool // the index may have more nodes
	query       index.Query
	current     int32   // the slot that the index returned last, or none
	repeat      int32   // the slot to try first, or none
	stale       bool    // the index must be synchronised before the next search
	staleTiers  bool    // it must be synchronised before the next tier
	ahead       []int32 // the next slots, the last one first; valid until the index is synchronised
	unindexed   rankHeap
	gathered    bool // unindexed has been filled
	skipped     int  // own nodes that the last search skipped
	placed      int  // instances placed so far
	assignments fit.Builder
}

// mark holds a run's flags for a node.
type mark struct {
	stamp               uint64
	excluded, penalised bool
}

// none is the slot of no node.
const none = -1

// run prepares the fleet's reusable run for an ask.
func (f *Fleet) run(ask *Ask, askIndex int) *run {
	r := &f.scratch.run
	r.f, r.ask, r.g, r.askIndex, r.placed = f, ask, ask.Group, askIndex, 0
	r.prepare()
	return r
}

func (r *run) prepare() {
	f := r.f
	if len(r.g.placementGroups) > 0 {
		f.join(r.g.Key, r.g.placementGroups)
	}
	known := f.cached(r.g)
	r.view = known.viewIn(f)
	f.scratch.stamp++
	r.stamp, r.marked = f.scratch.stamp, false
	r.own = known.instancesIn(f)
	r.markNodes()
	r.terms.confined = r.ask.within != nil
	r.terms.start(f, known, r.view, r.own, r.ask.wanted())
	r.assignments = fit.Builder{Request: r.g.req}
	r.unindexed, r.gathered, r.current, r.repeat, r.stale, r.staleTiers, r.ahead = r.unindexed[:0], false, none, none, false, false, r.ahead[:0]
	r.query.Stop()
	r.indexed = r.ask.Nodes == nil && r.ask.within == nil
	if r.rated = f.usesGPURatings(r.g); r.indexed && !f.scans {
		r.query.Start(f.indexFor(r.g), &r.g.shape, &known.hint)
		r.selectLane()
	}
}

// markNodes records the nodes that the ask excludes, penalises or is confined to.
func (r *run) markNodes() {
	f := r.f
	r.only, r.hosts = nil, r.hosts[:0]
	for _, id := range r.ask.Excluded {
		if m := r.markOf(id); m != nil {
			m.excluded = true
		}
	}
	for _, id := range r.ask.Penalised {
		if m := r.markOf(id); m != nil {
			m.penalised = true
		}
	}
	if r.ask.Nodes != nil {
		r.only = f.slotSet(r.ask.Nodes)
	} else if r.ask.within != nil {
		r.only = make(map[int32]bool, len(r.ask.within))
		for _, slot := range r.ask.within {
			r.only[slot] = true
		}
	}
	for key := range r.g.keys(r.g.distinctHosts) {
		if i := f.groups[key]; i != nil {
			r.hosts = append(r.hosts, i)
		}
	}
}

// packs reports whether a placement on the node only improves its rank.
func (r *run) packs(slot int32) bool {
	how := r.f.rankingOf(r.g)
	if how != gpuSparing {
		return how == packed
	}
	_, is := sparedKey(r.f.nodes[slot].usage)
	return !is
}

func (r *run) mark(slot int32) *mark {
	if !r.marked {
		all := &r.f.scratch.marks
		*all = resize(*all, max(len(*all), len(r.f.nodes)))
		r.marks, r.marked = *all, true
	}
	m := &r.marks[slot]
	if m.stamp != r.stamp {
		*m = mark{stamp: r.stamp}
	}
	return m
}

func (r *run) markOf(nodeID string) *mark {
	slot, known := r.f.slots[nodeID]
	if !known {
		return nil
	}
	return r.mark(slot)
}

// isExcluded reports whether the node may take no further instance.
func (r *run) isExcluded(slot int32) bool {
	for _, i := range r.hosts {
		if !i.on.Is(slot, 0) {
			return true
		}
	}
	return r.marked && r.marks[slot].stamp == r.stamp && r.marks[slot].excluded
}

func (r *run) isPenalised(slot int32) bool {
	return r.marked && r.marks[slot].stamp == r.stamp && r.marks[slot].penalised
}

// filter returns the filter for index searches, or nil if it would admit every node.
func (r *run) filter() index.Filter {
	if !r.isolated() && !r.marked && len(r.hosts) == 0 && r.terms.scores == nil && len(r.terms.limits) == 0 {
		return nil
	}
	return r
}

// Admits implements index.Filter. It admits the nodes of the current tier that are neither
// excluded nor penalised.
func (r *run) Admits(slot int32) bool {
	if r.isolated() && !r.own.is(slot, 0) {
		r.countSkipped(slot)
		return false
	}
	if (r.marked || len(r.hosts) > 0) && (r.isExcluded(slot) || r.isPenalised(slot)) {
		return false
	}
	if r.terms.admits(slot) {
		return true
	}
	r.countSkipped(slot)
	return false
}

// countSkipped counts a node that was rejected for its number of own instances, and marks the
// group dense after many.
func (r *run) countSkipped(slot int32) {
	if level := r.level(); r.own == nil || r.own.dense || level == mixed || r.own.is(slot, level) {
		return
	}
	if r.skipped++; r.skipped > denseThreshold {
		r.own.dense = true
	}
}

// selectLane points the query at the group's nodes. For a dense group, it narrows them to the
// current level.
func (r *run) selectLane() {
	hint := &r.f.cached(r.g).hint
	if level := r.level(); r.own != nil && r.own.dense && level != mixed {
		r.query.SetLane(r.view, &r.own.on, level, hint)
	} else {
		r.query.SetLane(r.view, nil, 0, hint)
	}
}

// level returns the number of own instances on the nodes being searched, or mixed.
func (r *run) level() int32 {
	switch {
	case r.isolated():
		return 0
	case r.terms.scores != nil && r.terms.scores.counted:
		return r.terms.level
	}
	return mixed
}

// isolated reports whether a node takes at most one instance of the group.
func (r *run) isolated() bool { return r.g.distinctHosts != noScope || r.g.onePerValue }

// rank returns a node's current rank, or false if its domain takes no more instances.
func (r *run) rank(slot int32) (rank, bool) {
	term, ok := r.termOf(slot)
	return rank{term, r.f.keyOf(slot, r.g), r.f.hashes[slot], slot}, ok
}

// termOf returns a node's current term, including any penalty.
func (r *run) termOf(slot int32) (int64, bool) {
	term, ok := r.terms.of(slot)
	if r.isPenalised(slot) {
		term -= penalty
	}
	return term, ok
}

// keyOf returns a node's key for a group.
func (f *Fleet) keyOf(slot int32, g *Group) uint64 {
	if f.usesGPURatings(g) {
		return f.rate(slot, g)
	}
	return f.rankingOf(g).key(f.nodes[slot].usage)
}

// next returns the best node that may take the next instance, or none.
func (r *run) next() int32 {
	if r.f.scans {
		return r.scan()
	}
	if r.repeat != none {
		return r.repeat
	}
	r.current = none
	for r.indexed {
		term, ok := r.nextTerm()
		if !ok {
			r.indexed = false
			break
		}
		at, found := r.nextIndexed()
		if !found {
			r.exhaust()
			continue
		}
		at.term = term
		if term <= r.terms.peak-penalty {
			if best := r.bestUnindexed(); best != nil && r.f.better(best, &at) {
				r.current, r.ahead = none, r.ahead[:0] // the indexed node remains to be tried
				return best.slot
			}
		}
		return at.slot
	}
	if best := r.bestUnindexed(); best != nil {
		return best.slot
	}
	return none
}

// nextTerm returns the highest term that remains to be searched, or false if none does.
func (r *run) nextTerm() (int64, bool) {
	if r.terms.scores == nil {
		return 0, true
	}
	before, level := r.terms.top, r.terms.level
	term, ok := r.terms.best()
	if term != before && ok {
		r.query.Rewind()
		r.stale = r.stale || r.staleTiers
	}
	if r.terms.level != level && r.own != nil && r.own.dense {
		r.selectLane()
	}
	return term, ok
}

func (r *run) exhaust() {
	if r.terms.scores == nil {
		r.indexed = false
		return
	}
	r.terms.exhaust()
}

// nextIndexed returns the first indexed node of the current tier.
func (r *run) nextIndexed() (rank, bool) {
	if r.stale {
		r.query.Index().Sync()
		r.stale, r.staleTiers, r.ahead = false, false, r.ahead[:0]
	}
	r.skipped = 0
	var slot int32
	if n := len(r.ahead); n > 0 {
		slot, r.ahead = r.ahead[n-1], r.ahead[:n-1]
	} else if slot = r.query.Find(r.filter()); slot == none {
		return rank{}, false
	} else if r.ask.wanted()-r.placed > 1 && !r.rated && !r.terms.shifting() {
		r.ahead = r.query.Following(slot, r.filter(), r.ahead)
	}
	r.current = slot
	key, tie := r.query.MoveTo(slot)
	return rank{key: key, tie: tie, slot: slot}, true
}

// refuse records that the instance does not fit the node that next returned.
func (r *run) refuse(slot int32) {
	switch {
	case r.f.scans:
	case slot == r.repeat:
		r.repeat = none
		r.query.Refuse(slot)
	case r.current != none:
		r.query.Refuse(slot)
	default:
		r.unindexed.pop(r.f)
	}
}

// bestUnindexed returns the best node that bypasses the index, or nil.
func (r *run) bestUnindexed() *rank {
	if !r.gathered {
		r.gather()
	}
	for len(r.unindexed) > 0 {
		top := &r.unindexed[0]
		now, ok := r.rank(top.slot)
		switch {
		case !ok || r.isExcluded(top.slot):
			r.unindexed.pop(r.f)
		case now == *top:
			return top
		default: // its rank has changed
			*top = now
			r.unindexed.sink(r.f)
		}
	}
	return nil
}

// gather fills unindexed.
func (r *run) gather() {
	r.gathered = true
	if r.ask.Nodes != nil || r.ask.within != nil {
		for slot := range r.only {
			r.add(slot)
		}
		return
	}
	for _, id := range r.ask.Penalised {
		if slot, known := r.f.slots[id]; known {
			r.add(slot)
		}
	}
}

func (r *run) add(slot int32) {
	if !r.view.ok.Has(slot) || r.isExcluded(slot) || r.lacks(slot) {
		return
	}
	if at, ok := r.rank(slot); ok {
		r.unindexed.push(r.f, at)
	}
}

// lacks reports whether the index shows that a node has too little capacity. The index may not
// have this run's placements yet, so it can only overestimate the capacity.
func (r *run) lacks(slot int32) bool {
	if r.query.Index() == nil {
		return false
	}
	free := r.query.Index().Free(slot)
	return free != nil && !free.Covers(&r.g.shape.Floor)
}
