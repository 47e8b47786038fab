package scheduler

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/topology"
)

// Placement is one instance on its node, with its exact grant. Assignments may share
// messages with each other: they are not to be changed.
type Placement struct {
	// Ask is the index of the ask that it answers.
	Ask              int
	NodeID, NodeName string
	Assignment       *berthv1.Assignment
}

// Unplaced is what is left of an ask, and why.
type Unplaced struct {
	Ask   int
	Count int
	// Nodes are those of Ask.Nodes that got none.
	Nodes       []string
	Explanation *berthv1.Explanation
	// OverQuota says that the namespace's quota keeps it from being placed, whatever is
	// free on nodes.
	OverQuota bool
}

// Place places the asks, each instance on the best node of the whole fleet, and adds
// what it placed to the fleet; Undo takes it back. The higher priority goes first. The
// answer depends on the fleet and on the set of asks, never on any order.
func Place(f *Fleet, asks []*Ask) ([]Placement, []Unplaced) {
	wanted := 0
	for _, ask := range asks {
		wanted += ask.wanted()
	}
	m := messages{f: f, list: make([]Placement, 0, min(wanted, mostAtOnce))}
	unplaced := f.place(asks, &m, nil)
	return m.list, unplaced
}

// mostAtOnce is for how many placements there is room before any is made.
const mostAtOnce = 1024

// taker takes what is placed of one ask after the other.
type taker interface {
	// take notes an instance, and may keep the choice's grant.
	take(r *run, slot int32, c *choice)
	// size is how many there are; back takes all but the first n out of the fleet again.
	size() int
	back(g *Group, n int)
	// has says whether one of those from the first-th on is on a node.
	has(first int, nodeID string) bool
}

// place places the asks, and appends what could not be to unplaced.
func (f *Fleet) place(asks []*Ask, to taker, unplaced []Unplaced) []Unplaced {
	for _, i := range f.inOrder(asks) {
		ask := asks[i]
		if ask.wanted() == 0 {
			continue
		}
		topology.Prefetch(ask.Group)
		room, over := f.quotaRoom(ask)
		f.leave(ask)
		r := f.run(ask, int(i))
		first := to.size()
		for r.got < room {
			choice, slot := r.placeOne()
			if slot == none {
				break
			}
			why := f.charge(ask.Group, slot, &choice.grant)
			if to.take(r, slot, choice); why != "" {
				to.back(ask.Group, to.size()-1)
				r.got--
				room, over = r.got, why
			}
		}
		f.stay(ask)
		if r.got < ask.wanted() {
			unplaced = r.missing(unplaced, to, first, over, over != "" && r.got >= room)
		}
	}
	return unplaced
}

// inOrder gives the indexes of the asks in the order in which they are placed.
func (f *Fleet) inOrder(asks []*Ask) []int32 {
	order := f.scratch.order[:0]
	for i := range asks {
		order = append(order, int32(i))
	}
	if f.scratch.order = order; len(asks) > 1 {
		slices.SortStableFunc(order, func(a, b int32) int { return compareAsks(asks[a], asks[b]) })
	}
	return order
}

// missing appends what is left of the ask: what was placed of it, from the first-th on, is taken back where it
// is a gang. over says why the quota has no room for more, and overQuota that nothing else is in the way.
func (r *run) missing(unplaced []Unplaced, to taker, first int, over string, overQuota bool) []Unplaced {
	left := r.ask.wanted() - r.got
	if r.ask.atomic() {
		to.back(r.g, first)
		left = r.ask.wanted()
		r.prepare()
	}
	u := Unplaced{Ask: r.index, Count: left, OverQuota: overQuota, Nodes: missed(r.ask, func(id string) bool { return to.has(first, id) })}
	switch {
	case r.ask.Silent:
	case overQuota:
		u.Explanation = r.f.overQuota(r.g, left, over)
	default:
		u.Explanation = r.explain()
	}
	return append(unplaced, u)
}

// missed are the nodes of the ask that got no instance.
func missed(ask *Ask, got func(nodeID string) bool) (nodes []string) {
	for _, id := range ask.Nodes {
		if !got(id) {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// messages answers with assignments.
type messages struct {
	f    *Fleet
	list []Placement
	on   map[string]bool // of the ask that has was asked about last
	of   int
}

func (m *messages) take(r *run, slot int32, c *choice) {
	node := &m.f.nodes[slot]
	m.list = append(m.list, Placement{Ask: r.index, NodeID: node.node.GetId(), NodeName: node.node.GetName(), Assignment: r.shared.of(c, node)})
}

func (m *messages) size() int { return len(m.list) }

func (m *messages) back(g *Group, n int) {
	for _, p := range m.list[n:] {
		m.f.Undo(g, p)
	}
	m.list = m.list[:n]
}

func (m *messages) has(first int, nodeID string) bool {
	if m.on == nil || m.of != first {
		m.on, m.of = map[string]bool{}, first
		for i := range m.list[first:] {
			m.on[m.list[first+i].NodeID] = true
		}
	}
	return m.on[nodeID]
}

// Undo takes a placement of the group back out of the fleet.
func (f *Fleet) Undo(g *Group, p Placement) {
	slot, known := f.slots[p.NodeID]
	if !known {
		return
	}
	f.release(slot, p.Assignment)
	f.quotas.Release(g.Key.Namespace, p.NodeID, p.Assignment)
	f.count(g.Key, slot, -1)
}

// placeOne places one instance on the best node that it fits on, and adds it to the
// fleet; none: it fits on no node. The choice is good until the next fit.
func (r *run) placeOne() (*choice, int32) {
	for {
		slot := r.next()
		if slot == none {
			r.check(none)
			return nil, none
		}
		node := &r.f.nodes[slot]
		shadow := r.shadow()
		choice, fits := r.f.scratch.fit.fit(node.usage, r.g)
		if !fits {
			r.refuse(slot)
			continue
		}
		r.compare(slot, shadow)
		r.taken(slot)
		return choice, slot
	}
}

// taken counts an instance on a node, and decides whether that is looked at again.
func (r *run) taken(slot int32) {
	r.got++
	r.f.moved(slot)
	if r.own == nil {
		r.own = r.f.instancesOf(r.g.Key)
		r.terms.owned(r.f, r.g, r.own)
	}
	r.own.add(r.f, slot, 1)
	if r.got == r.ask.wanted() {
		return // nobody asks for another
	}
	if r.terms.seeded() { // that was the first, and has decided; or leanings have changed
		r.restart()
	}
	if r.ask.Nodes != nil {
		delete(r.only, slot)
	}
	if r.g.hosts != nobody || r.ask.Nodes != nil {
		r.mark(slot).excluded = true
	}
	atLarge := r.entry != none || r.again != none
	r.again = none
	if r.f.scans || !atLarge {
		r.behind = true
		return
	}
	term, ok := r.terms.of(slot)
	next := ok && !r.isExcluded(slot) && (r.terms.s == nil || term == r.terms.top) // it may take the next one, too
	switch {
	case !next && !r.terms.shifting():
		r.late = true // the others are where they were, and it is none of them
	case next && !r.rated && r.packs(slot) && !r.terms.moving():
		// With less left it still comes before all others, wherever the index has it.
		r.again = slot
	default:
		if next && (r.rated || r.packs(slot)) {
			r.q.from = bound{}
		}
		r.behind = true
	}
}

// restart works the terms out anew: what speaks for nodes may have grown.
func (r *run) restart() {
	known := r.f.know(r.g)
	r.terms.start(r.f, known, r.view, r.own, r.ask.wanted()-r.got)
	r.q.from, r.behind = bound{}, true
	if len(r.g.leanings) == 0 {
		return
	}
	r.apart, r.gathered = r.apart[:0], false
	if r.q.x != nil {
		own, level := r.crowdedAt()
		r.q.lane = known.laneIn(r.q.x, r.view, own, level)
	}
}

// slotSet gives the slots of the nodes that are known; nil for none.
func (f *Fleet) slotSet(ids []string) map[int32]bool {
	if len(ids) == 0 {
		return nil
	}
	set := make(map[int32]bool, len(ids))
	for _, id := range ids {
		if slot, known := f.slots[id]; known {
			set[slot] = true
		}
	}
	return set
}
