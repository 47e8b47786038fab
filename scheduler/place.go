package scheduler

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
)

// Placement is an instance on a node, with its exact grant. Assignments may share protobuf
// messages, and must not be modified.
type Placement struct {
	// Ask is the index of the instance's ask.
	Ask              int
	NodeID, NodeName string
	Assignment       *berthv1.Assignment
}

// Unplaced is the part of an ask that does not fit.
type Unplaced struct {
	Ask   int
	Count int
	// Nodes lists the nodes in Ask.Nodes on which no instance was placed.
	Nodes       []string
	Explanation *berthv1.Explanation
	// OverQuota is set if the namespace's quota prevents the placement, regardless of free
	// capacity.
	OverQuota bool
}

// Place places each instance on the best node of the whole fleet and adds it to the fleet. Undo
// reverts a placement. Asks with a higher priority go first. The result does not depend on the
// order of asks or nodes.
func Place(f *Fleet, asks []*Ask) ([]Placement, []Unplaced) {
	wanted := 0
	for _, ask := range asks {
		wanted += ask.wanted()
	}
	m := placementSink{f: f, list: make([]Placement, 0, min(wanted, maxPreallocated))}
	unplaced := f.place(asks, &m, nil)
	return m.list, unplaced
}

// maxPreallocated limits the initial capacity of Place's result.
const maxPreallocated = 1024

// sink collects placements.
type sink interface {
	// add records a placed instance. It may take ownership of the choice's grant.
	add(r *nodeFinder, slot int32, c *fit.Choice)
	// size returns the number of placements. truncate reverts all but the first n.
	size() int
	truncate(g *Group, n int)
	// has reports whether a placement with an index of at least first is on a node.
	has(first int, nodeID string) bool
}

// place places the asks, and appends what does not fit to unplaced.
func (f *Fleet) place(asks []*Ask, to sink, unplaced []Unplaced) []Unplaced {
	for _, i := range f.sortAsks(asks) {
		ask := asks[i]
		if ask.wanted() == 0 {
			continue
		}
		allowed, quotaReason := f.instancesInQuota(ask)
		f.hideLeaving(ask)
		r := f.newFinder(ask, int(i))
		first := to.size()
		for r.placed < allowed {
			choice, slot := r.placeOne()
			if slot == noSlot {
				break
			}
			why := f.charge(ask.Group, slot, &choice.Grant)
			if to.add(r, slot, choice); why != "" {
				to.truncate(ask.Group, to.size()-1)
				r.placed--
				allowed, quotaReason = r.placed, why
			}
		}
		f.restoreLeaving(ask)
		if r.placed < ask.wanted() {
			unplaced = r.appendUnplaced(unplaced, to, first, quotaReason, quotaReason != "" && r.placed >= allowed)
		}
	}
	return unplaced
}

// sortAsks returns the indexes of the asks in placement order.
func (f *Fleet) sortAsks(asks []*Ask) []int32 {
	order := f.scratch.order[:0]
	for i := range asks {
		order = append(order, int32(i))
	}
	if f.scratch.order = order; len(asks) > 1 {
		slices.SortStableFunc(order, func(a, b int32) int { return compareAsks(asks[a], asks[b]) })
	}
	return order
}

// appendUnplaced appends the unplaced part of the ask. For a gang, it also reverts the placements
// at index first and above. quotaReason describes the exhausted quota, and overQuota is set if the
// quota is the only obstacle.
func (r *nodeFinder) appendUnplaced(unplaced []Unplaced, to sink, first int, quotaReason string, overQuota bool) []Unplaced {
	remaining := r.ask.wanted() - r.placed
	if r.ask.atomic() {
		to.truncate(r.g, first)
		remaining = r.ask.wanted()
		r.prepare()
	}
	u := Unplaced{Ask: r.askIndex, Count: remaining, OverQuota: overQuota, Nodes: unplacedNodes(r.ask, func(id string) bool { return to.has(first, id) })}
	switch {
	case r.ask.Silent:
	case overQuota:
		u.Explanation = r.f.overQuota(r.g, remaining, quotaReason)
	default:
		u.Explanation = r.explain()
	}
	return append(unplaced, u)
}

// unplacedNodes returns the ask's nodes on which no instance was placed.
func unplacedNodes(ask *Ask, hasInstance func(nodeID string) bool) (nodes []string) {
	for _, id := range ask.Nodes {
		if !hasInstance(id) {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// placementSink collects Placements.
type placementSink struct {
	f         *Fleet
	list      []Placement
	nodes     map[string]bool // caches the nodes of list[nodesFrom:]
	nodesFrom int
}

func (m *placementSink) add(r *nodeFinder, slot int32, c *fit.Choice) {
	node := &m.f.nodes[slot]
	m.list = append(m.list, Placement{Ask: r.askIndex, NodeID: node.node.GetId(), NodeName: node.node.GetName(), Assignment: r.assignments.Build(c, node.usage.Machine(), node.node.GetAddress())})
}

func (m *placementSink) size() int { return len(m.list) }

func (m *placementSink) truncate(g *Group, n int) {
	for _, p := range m.list[n:] {
		m.f.Undo(g, p)
	}
	m.list = m.list[:n]
}

func (m *placementSink) has(first int, nodeID string) bool {
	if m.nodes == nil || m.nodesFrom != first {
		m.nodes, m.nodesFrom = map[string]bool{}, first
		for i := range m.list[first:] {
			m.nodes[m.list[first+i].NodeID] = true
		}
	}
	return m.nodes[nodeID]
}

// Undo reverts a placement of the group.
func (f *Fleet) Undo(g *Group, p Placement) {
	slot, ok := f.slots[p.NodeID]
	if !ok {
		return
	}
	f.release(slot, p.Assignment)
	f.quotas.Release(g.Key.Namespace, p.NodeID, p.Assignment)
	f.count(g.Key, slot, -1)
}

// placeOne places one instance on the best node, and returns the chosen grant and the node's slot,
// or noSlot. The choice is valid until the Fitter is used again.
func (r *nodeFinder) placeOne() (*fit.Choice, int32) {
	for {
		slot := r.next()
		if slot == noSlot {
			r.verify(noSlot)
			return nil, noSlot
		}
		expected := r.expectedSlot()
		chosen := r.inFullestLeaf(slot)
		if chosen != slot && !r.f.fitsOn(r.f.nodes[slot].usage, r.g) {
			chosen = slot
		}
		choice, fits := r.f.scratch.fit.Fit(r.f.nodes[chosen].usage, r.g.req)
		if !fits {
			r.reject(slot)
			continue
		}
		if r.compare(slot, expected); chosen != slot { // the index has not reached that node, which may now rank first
			r.current, r.repeat, r.ahead = noSlot, noSlot, r.ahead[:0]
			r.query.Rewind()
		}
		r.recordPlacement(chosen)
		return choice, chosen
	}
}

// recordPlacement counts an instance on a node, and decides where the search for the next instance
// continues.
func (r *nodeFinder) recordPlacement(slot int32) {
	r.placed++
	r.f.usageChanged(slot)
	if r.own == nil {
		r.own = r.f.instancesOf(r.g.Key)
		r.scorer.attachInstances(r.f, r.g, r.own)
	}
	r.own.add(r.f, slot, 1)
	if r.placed == r.ask.wanted() {
		return
	}
	if r.scorer.usesValueScores() { // the first instance fixed the domain, or affinity scores changed
		r.restart()
	}
	if r.ask.Nodes != nil {
		delete(r.only, slot)
	}
	if r.g.distinctHosts != noScope || r.ask.Nodes != nil {
		r.mark(slot).excluded = true
	}
	fromIndex := r.current != noSlot || r.repeat != noSlot
	r.repeat = noSlot
	if r.f.scans || !fromIndex {
		r.stale = true
		return
	}
	score, ok := r.scorer.nodeScore(slot)
	reusable := ok && !r.isExcluded(slot) && (r.scorer.scores == nil || score == r.scorer.tierScore) // the node may take the next instance too
	switch {
	case !reusable && !r.scorer.changesOtherScores():
		r.staleTiers = true // the node drops out, and the order of the others is unchanged
	case reusable && !r.rated && r.improvesRank(slot) && !r.scorer.changesAnyScore():
		// The node is now fuller, so it still ranks first, even if its position in the index is
		// stale.
		r.repeat = slot
	default:
		if reusable && (r.rated || r.improvesRank(slot)) {
			r.query.Rewind()
		}
		r.stale = true
	}
}

// restart recomputes the scores and restarts the search, because some scores may have risen.
func (r *nodeFinder) restart() {
	cached := r.f.cacheEntry(r.g)
	r.scorer.start(r.f, cached, r.view, r.own, r.ask.wanted()-r.placed)
	r.query.Rewind()
	r.stale = true
	if len(r.g.instanceAffinities) == 0 {
		return
	}
	r.unindexed, r.unindexedFilled = r.unindexed[:0], false
	if r.query.Index() != nil {
		r.selectLane()
	}
}

// slotSet returns the slots of the known nodes among ids, or nil if ids is empty.
func (f *Fleet) slotSet(ids []string) map[int32]bool {
	if len(ids) == 0 {
		return nil
	}
	set := make(map[int32]bool, len(ids))
	for _, id := range ids {
		if slot, ok := f.slots[id]; ok {
			set[slot] = true
		}
	}
	return set
}
