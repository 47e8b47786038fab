package scheduler

import (
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/index"
)

// nodeFinder finds the nodes for one ask. The next node comes from one of three sources:
//
//   - the node of the previous instance, if that node is certain to still rank first;
//   - the index, which is searched one score tier at a time;
//   - a heap of the nodes that the ask names or penalises.
type nodeFinder struct {
	f        *Fleet
	ask      *Ask
	g        *Group
	askIndex int

	view            *staticView
	scorer          scorer
	own             *instances   // the group's instances; nil if it has none
	hosts           []*instances // instances whose nodes distinct_hosts excludes
	only            map[int32]bool
	marks           []mark // by slot; see scratch.marks
	stamp           uint64
	rated           bool // nodes are ranked by GPU ratings
	marked          bool // marks is in use
	indexed         bool // the index may have more nodes
	query           index.Query
	current         int32   // the slot that the index returned last, or noSlot
	repeat          int32   // the slot to try first, or noSlot
	stale           bool    // the index must be synchronised before the next search
	staleTiers      bool    // the index must be synchronised before the next tier
	ahead           []int32 // the next slots in reverse order; valid until the index is synchronised
	unindexed       rankHeap
	unindexedFilled bool // unindexed has been filled
	skipped         int  // nodes that the last search skipped because of the group's instances
	placed          int  // instances placed so far
	assignments     fit.Builder
}

// mark holds a nodeFinder's flags for a node.
type mark struct {
	stamp               uint64
	excluded, penalised bool
}

// noSlot means that no node was found.
const noSlot = -1

// newFinder resets the fleet's reusable nodeFinder for an ask.
func (f *Fleet) newFinder(ask *Ask, askIndex int) *nodeFinder {
	r := &f.scratch.finder
	r.f, r.ask, r.g, r.askIndex, r.placed = f, ask, ask.Group, askIndex, 0
	r.prepare()
	return r
}

func (r *nodeFinder) prepare() {
	f := r.f
	if len(r.g.placementGroups) > 0 {
		f.join(r.g.Key, r.g.placementGroups)
	}
	cached := f.cacheEntry(r.g)
	r.view = cached.viewIn(f)
	f.scratch.stamp++
	r.stamp, r.marked = f.scratch.stamp, false
	r.own = cached.instancesIn(f)
	r.markNodes()
	r.scorer.confined = r.ask.within != nil
	r.scorer.start(f, cached, r.view, r.own, r.ask.wanted())
	r.assignments = fit.Builder{Request: r.g.req}
	r.unindexed, r.unindexedFilled, r.current, r.repeat, r.stale, r.staleTiers, r.ahead = r.unindexed[:0], false, noSlot, noSlot, false, false, r.ahead[:0]
	r.query.Stop()
	r.indexed = r.ask.Nodes == nil && r.ask.within == nil
	if r.rated = f.usesGPURatings(r.g); r.indexed && !f.scans {
		r.query.Start(f.indexFor(r.g), &r.g.shape, &cached.hint)
		r.selectLane()
	}
}

// markNodes records the nodes that the ask excludes, penalises or is restricted to.
func (r *nodeFinder) markNodes() {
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

// improvesRank reports whether a placement on the node can only improve the node's rank, never
// worsen it.
func (r *nodeFinder) improvesRank(slot int32) bool {
	order := r.f.rankingOf(r.g)
	if order != gpuSparing {
		return order == packed
	}
	_, hasFree := gpuSparingKey(r.f.nodes[slot].usage)
	return !hasFree
}

func (r *nodeFinder) mark(slot int32) *mark {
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

func (r *nodeFinder) markOf(nodeID string) *mark {
	slot, ok := r.f.slots[nodeID]
	if !ok {
		return nil
	}
	return r.mark(slot)
}

// isExcluded reports whether the node may take no further instance.
func (r *nodeFinder) isExcluded(slot int32) bool {
	for _, i := range r.hosts {
		if !i.byNode.Is(slot, 0) {
			return true
		}
	}
	return r.marked && r.marks[slot].stamp == r.stamp && r.marks[slot].excluded
}

func (r *nodeFinder) isPenalised(slot int32) bool {
	return r.marked && r.marks[slot].stamp == r.stamp && r.marks[slot].penalised
}

// filter returns the filter for index searches, or nil if it would admit every node.
func (r *nodeFinder) filter() index.Filter {
	if !r.onePerNode() && !r.marked && len(r.hosts) == 0 && r.scorer.scores == nil && len(r.scorer.limits) == 0 {
		return nil
	}
	return r
}

// Admits implements index.Filter. It admits the nodes of the current tier that are neither
// excluded nor penalised.
func (r *nodeFinder) Admits(slot int32) bool {
	if r.onePerNode() && !r.own.is(slot, 0) {
		r.countSkipped(slot)
		return false
	}
	if (r.marked || len(r.hosts) > 0) && (r.isExcluded(slot) || r.isPenalised(slot)) {
		return false
	}
	if r.scorer.admits(slot) {
		return true
	}
	r.countSkipped(slot)
	return false
}

// countSkipped counts a node that was rejected because of the number of the group's instances on
// it. After more than denseThreshold such nodes, it marks the group as dense.
func (r *nodeFinder) countSkipped(slot int32) {
	if level := r.level(); r.own == nil || r.own.dense || level == mixedLevels || r.own.is(slot, level) {
		return
	}
	if r.skipped++; r.skipped > denseThreshold {
		r.own.dense = true
	}
}

// selectLane restricts the query to the nodes that pass the group's static checks. For a dense
// group, it also restricts the query to nodes that run exactly r.level() instances of the group.
func (r *nodeFinder) selectLane() {
	hint := &r.f.cacheEntry(r.g).hint
	if level := r.level(); r.own != nil && r.own.dense && level != mixedLevels {
		r.query.SetLane(r.view, &r.own.byNode, level, hint)
	} else {
		r.query.SetLane(r.view, nil, 0, hint)
	}
}

// level returns the number of own instances on the nodes being searched, or mixedLevels.
func (r *nodeFinder) level() int32 {
	switch {
	case r.onePerNode():
		return 0
	case r.scorer.scores != nil && r.scorer.scores.countsOwn:
		return r.scorer.level
	}
	return mixedLevels
}

// onePerNode reports whether a node takes at most one instance of the group.
func (r *nodeFinder) onePerNode() bool { return r.g.distinctHosts != noScope || r.g.onePerValue }

// rank returns a node's current rank, or false if the node accepts no more instances.
func (r *nodeFinder) rank(slot int32) (rank, bool) {
	score, ok := r.scoreOf(slot)
	return rank{score, r.f.keyOf(slot, r.g), r.f.hashes[slot], slot}, ok
}

// scoreOf returns a node's current score, including any penalty.
func (r *nodeFinder) scoreOf(slot int32) (int64, bool) {
	score, ok := r.scorer.nodeScore(slot)
	if r.isPenalised(slot) {
		score -= lastResortPenalty
	}
	return score, ok
}

// keyOf returns a node's sort key for a group.
func (f *Fleet) keyOf(slot int32, g *Group) uint64 {
	if f.usesGPURatings(g) {
		return f.rate(slot, g)
	}
	return f.rankingOf(g).key(f.nodes[slot].usage)
}

// next returns the best node that may take the next instance, or noSlot.
func (r *nodeFinder) next() int32 {
	if r.f.scans {
		return r.scan()
	}
	if r.repeat != noSlot {
		return r.repeat
	}
	r.current = noSlot
	for r.indexed {
		score, ok := r.nextScore()
		if !ok {
			r.indexed = false
			break
		}
		at, found := r.nextIndexed()
		if !found {
			r.exhaustTier()
			continue
		}
		at.score = score
		if score <= r.scorer.maxScore-lastResortPenalty {
			if best := r.bestUnindexed(); best != nil && r.f.better(best, &at) {
				r.current, r.ahead = noSlot, r.ahead[:0] // the indexed node remains to be tried
				return best.slot
			}
		}
		return at.slot
	}
	if best := r.bestUnindexed(); best != nil {
		return best.slot
	}
	return noSlot
}

// nextScore returns the highest score that remains to be searched, or false if none does.
func (r *nodeFinder) nextScore() (int64, bool) {
	if r.scorer.scores == nil {
		return 0, true
	}
	before, level := r.scorer.tierScore, r.scorer.level
	score, ok := r.scorer.selectTier()
	if score != before && ok {
		r.query.Rewind()
		r.stale = r.stale || r.staleTiers
	}
	if r.scorer.level != level && r.own != nil && r.own.dense {
		r.selectLane()
	}
	return score, ok
}

func (r *nodeFinder) exhaustTier() {
	if r.scorer.scores == nil {
		r.indexed = false
		return
	}
	r.scorer.exhaustTier()
}

// nextIndexed returns the first indexed node of the current tier.
func (r *nodeFinder) nextIndexed() (rank, bool) {
	if r.stale {
		r.query.Index().Sync()
		r.stale, r.staleTiers, r.ahead = false, false, r.ahead[:0]
	}
	r.skipped = 0
	var slot int32
	if n := len(r.ahead); n > 0 {
		slot, r.ahead = r.ahead[n-1], r.ahead[:n-1]
	} else if slot = r.query.Find(r.filter()); slot == noSlot {
		return rank{}, false
	} else if r.ask.wanted()-r.placed > 1 && !r.rated && !r.scorer.changesOtherScores() {
		r.ahead = r.query.Following(slot, r.filter(), r.ahead)
	}
	if r.current = slot; r.own != nil {
		r.own.byNode.Touch(slot)
	}
	key, tie := r.query.MoveTo(slot)
	return rank{key: key, tie: tie, slot: slot}, true
}

// reject records that the instance does not fit the node that next returned.
func (r *nodeFinder) reject(slot int32) {
	switch {
	case r.f.scans:
	case slot == r.repeat:
		r.repeat = noSlot
		r.query.Refuse(slot)
	case r.current != noSlot:
		r.query.Refuse(slot)
	default:
		r.unindexed.pop(r.f)
	}
}

// bestUnindexed returns the best node that bypasses the index, or nil.
func (r *nodeFinder) bestUnindexed() *rank {
	if !r.unindexedFilled {
		r.fillUnindexed()
	}
	for len(r.unindexed) > 0 {
		top := &r.unindexed[0]
		current, ok := r.rank(top.slot)
		switch {
		case !ok || r.isExcluded(top.slot):
			r.unindexed.pop(r.f)
		case current == *top:
			return top
		default: // its rank has changed
			*top = current
			r.unindexed.siftDown(r.f)
		}
	}
	return nil
}

// fillUnindexed ranks the nodes that bypass the index. These are the nodes to which the ask is
// restricted or, for an unrestricted ask, the penalised nodes.
func (r *nodeFinder) fillUnindexed() {
	r.unindexedFilled = true
	if r.ask.Nodes != nil || r.ask.within != nil {
		for slot := range r.only {
			r.addUnindexed(slot)
		}
		return
	}
	for _, id := range r.ask.Penalised {
		if slot, ok := r.f.slots[id]; ok {
			r.addUnindexed(slot)
		}
	}
}

func (r *nodeFinder) addUnindexed(slot int32) {
	if !r.view.ok.Has(slot) || r.isExcluded(slot) || r.tooFull(slot) {
		return
	}
	if at, ok := r.rank(slot); ok {
		r.unindexed.push(r.f, at)
	}
}

// tooFull reports whether the index shows that a node has too little capacity. The index may not
// include this ask's placements yet, but that can only overestimate the free capacity.
func (r *nodeFinder) tooFull(slot int32) bool {
	if r.query.Index() == nil {
		return false
	}
	free := r.query.Index().Free(slot)
	return free != nil && !free.Covers(&r.g.shape.Floor)
}
