package scheduler

import (
	"cmp"
	"math"
	"slices"

	"github.com/berthd/berth/scheduler/internal/index"
	"github.com/berthd/berth/scheduler/internal/subtree"
)

// A gang gets the smallest domain of the network that has room for it, and among those the one with the least room.
// The room is estimated from the nodes' totals, which is cheap and never too low. Only the placement tests the exact
// fit, so a domain that falls short corrects the estimate, and the search starts again.

const (
	// estimatedRounds is the number of searches after which every node is tested exactly.
	estimatedRounds = 3
	// maxRounds and maxDomainTries limit the searches, and the domains of one level that each tries.
	maxRounds, maxDomainTries = 32, 16
)

// closeSearch is the state of placeClose.
type closeSearch struct {
	f    *Fleet
	asks []*Ask
	rule *locality // nil if closeness is only preferred
	// main lists the asks that share the gang's largest request, and count is their number of instances. The other
	// asks, such as a launcher, go wherever they fit in the chosen domain.
	main  []int
	count int
	// perNode is the most members that a node may have.
	perNode int32
	// lastResort admits the nodes that are penalised or avoided.
	lastResort, exact bool
	corrected         map[int32]int32 // room by slot
	// stale is set by a correction, and overQuota if no domain can help.
	stale, overQuota bool

	names   subtree.Names
	columns [subtree.Levels]*column
	// used has the domains of each level that the gang's existing members are in.
	used [subtree.Levels]map[int32]bool
}

// placeClose places all asks as close together as possible, and within the rule unless that is nil. It returns nil if it
// finds no placement.
func (f *Fleet) placeClose(asks []*Ask, rule *locality) []Placement {
	s := &closeSearch{f: f, asks: asks, rule: rule, corrected: map[int32]int32{}}
	for level := range s.columns {
		s.columns[level] = f.column(levelAttributes[level])
		s.names[level] = s.columns[level].values
	}
	s.chooseMain()
	s.findExisting()
	for round := 0; round < maxRounds && !s.overQuota; round++ {
		s.stale, s.exact = false, round >= estimatedRounds
		if placed := s.search(); placed != nil {
			return placed
		}
		if !s.stale {
			if s.lastResort || rule == nil {
				break
			}
			s.lastResort = true
		}
	}
	return nil
}

// chooseMain sets main, count and perNode. Segments cover all members, so they make every ask a main one.
func (s *closeSearch) chooseMain() {
	largest := slices.MaxFunc(s.asks, func(a, b *Ask) int {
		x, y := &a.Group.shape.Floor, &b.Group.shape.Floor
		return cmp.Or(cmp.Compare(int(x[index.GPUs])*a.Count, int(y[index.GPUs])*b.Count), cmp.Compare(int(x[index.CPU])*a.Count, int(y[index.CPU])*b.Count))
	}).Group
	s.perNode = math.MaxInt32
	for i, ask := range s.asks {
		if g := ask.Group; g.shape.Floor == largest.shape.Floor && g.checks.key == largest.checks.key || s.rule != nil && s.rule.Segment > 0 {
			s.main, s.count, s.perNode = append(s.main, i), s.count+ask.Count, min(s.perNode, g.maxPerNode())
		}
	}
}

// maxPerNode returns the most instances that the group's constraints allow on one node.
func (g *Group) maxPerNode() int32 {
	most := int32(math.MaxInt32)
	if g.distinctHosts != noScope || g.req.WholeNode {
		most = 1
	}
	for i := range g.limits {
		if l := &g.limits[i]; l.kind == limitPerValue {
			most = min(most, int32(min(l.max, math.MaxInt32)))
		}
	}
	return most
}

// findExisting sets used. Members that the asks replace do not count.
func (s *closeSearch) findExisting() {
	members, g, among := map[int32]int32{}, s.asks[0].Group, sameGroup
	if g.job.GetGang() {
		among = sameJob
	}
	s.f.eachInstance(g, among, func(slot, n int32) { members[slot] += n })
	for _, ask := range s.asks {
		for _, id := range ask.Leaving {
			members[s.f.Slot(id)]--
		}
	}
	for level, col := range s.columns {
		s.used[level] = map[int32]bool{}
		for slot, n := range members {
			if n > 0 {
				s.used[level][col.ofSlot[slot]] = true
			}
		}
	}
}

// candidate is a domain, and the asks as their same_property constraints confine them.
type candidate struct {
	subtree.Domain
	asks []*Ask
}

// search tries the domains with enough room, the smallest first, until one holds the gang or corrects the estimate.
func (s *closeSearch) search() []Placement {
	var roots []candidate
	for _, confined := range s.f.combinations(s.asks, s.f.domainChoices(s.asks)) {
		for _, d := range s.names.Group(s.nodesWithRoom(confined), subtree.Levels, s.count) {
			roots = append(roots, candidate{d, confined})
		}
	}
	for level := 0; level <= subtree.Levels; level++ {
		candidates := s.candidates(roots, level)
		for _, c := range candidates[:min(len(candidates), maxDomainTries)] {
			if placed := s.placeIn(c); placed != nil || s.stale || s.overQuota {
				return placed
			}
		}
	}
	return nil
}

// candidates returns the domains of a level that have room for the gang and contain its existing members, the tightest first.
func (s *closeSearch) candidates(roots []candidate, level int) (all []candidate) {
	if level < subtree.Levels && (s.columns[level].inUse == 0 || len(s.used[level]) > 1) {
		return nil
	}
	for _, root := range roots {
		for _, d := range s.names.Group(root.Nodes, level, s.count) {
			if level < subtree.Levels && (d.ID == 0 || len(s.used[level]) == 1 && !s.used[level][d.ID]) {
				continue
			}
			if s.rule != nil {
				d = s.names.Narrow(d, s.rule.Rule, s.used[s.rule.Level])
			}
			if d.Room >= s.count {
				all = append(all, candidate{d, root.asks})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b candidate) int { return s.names.Compare(a.Domain, b.Domain) })
	return all
}

// nodesWithRoom returns the nodes on which members of the main asks may fit.
func (s *closeSearch) nodesWithRoom(asks []*Ask) []subtree.Node {
	f, ask := s.f, asks[s.main[0]]
	need, view, penalised := ask.Group.shape.Floor, f.static(&ask.Group.checks), f.slotSet(ask.Penalised)
	for _, i := range s.main[1:] {
		for d, amount := range asks[i].Group.shape.Floor {
			need[d] = max(need[d], amount)
		}
	}
	x := f.nodeIndex()
	x.Sync()
	nodes := make([]subtree.Node, 0, cmp.Or(len(ask.within), len(f.nodes)))
	for slot := range f.slotsFor(ask) {
		room := roomFor(x.Free(slot), &need, min(s.perNode, int32(s.count)))
		if room == 0 || !s.lastResort && (view.avoided > 0 && view.avoid.Has(slot) || penalised != nil && penalised[slot]) {
			continue
		}
		if room = s.refine(slot, room, ask.Group); room > 0 {
			n := subtree.Node{Slot: slot, Room: room}
			for level, col := range s.columns {
				n.Domain[level] = col.ofSlot[slot]
			}
			nodes = append(nodes, n)
		}
	}
	if s.rule != nil {
		return s.names.Prepare(nodes, s.rule.Rule)
	}
	return nodes
}

// roomFor returns an upper bound, of at most limit, on the instances that fit in a node's free capacity.
func roomFor(free, need *index.Vector, limit int32) int32 {
	if free == nil || !free.Covers(need) {
		return 0
	}
	for d := 0; d < index.Dims && limit > 1; d++ {
		if d != index.Share && uint64(free[d]) < uint64(limit)*uint64(need[d]) {
			limit = int32(free[d] / need[d])
		}
	}
	return limit
}

// refine lowers an estimate of a node's room by what earlier rounds have found.
func (s *closeSearch) refine(slot, room int32, g *Group) int32 {
	if len(s.corrected) == 0 {
		return room
	}
	if known, ok := s.corrected[slot]; ok {
		return min(room, known)
	} else if !s.exact {
		return room
	}
	s.corrected[slot] = int32(s.f.scratch.fit.Count(s.f.nodes[slot].usage, g.req, int(room)))
	return s.corrected[slot]
}

// placeIn places the gang in a domain, or returns nil and leaves the fleet unchanged.
func (s *closeSearch) placeIn(c candidate) (placed []Placement) {
	left := make([]int, len(c.asks))
	for i, ask := range c.asks {
		left[i] = ask.Count
	}
	parts, next := s.names.Split(c.Domain, s.count), 0
	for _, part := range parts {
		first, slots := len(placed), slotsOf(part.Nodes)
		for wanted := part.Count; wanted > 0; {
			i := s.main[next]
			n := min(wanted, left[i])
			if !s.add(&placed, c.asks, i, n, slots) {
				s.correct(slots, placed[first:])
				s.f.undoAll(c.asks, placed)
				return nil
			}
			if left[i], wanted = left[i]-n, wanted-n; left[i] == 0 {
				next++
			}
		}
	}
	for i, n := range left {
		if n > 0 && !s.add(&placed, c.asks, i, n, s.slotsAround(c, c.asks[i], placed)) {
			s.f.undoAll(c.asks, placed)
			return nil
		}
	}
	return placed
}

func slotsOf(nodes []subtree.Node) []int32 {
	slots := make([]int32, len(nodes))
	for i := range nodes {
		slots[i] = nodes[i].Slot
	}
	return slots
}

// add places n instances of asks[i] on some of the slots, and reports whether all fitted.
func (s *closeSearch) add(placed *[]Placement, asks []*Ask, i, n int, slots []int32) bool {
	ask := asks[i].asPartial()
	ask.Count, ask.within = n, slots
	list, unplaced := Place(s.f, []*Ask{ask})
	for k := range list {
		list[k].Ask = i
	}
	*placed = append(*placed, list...)
	s.overQuota = len(unplaced) > 0 && unplaced[0].OverQuota
	return len(unplaced) == 0
}

// correct records that the slots have room only for the given placements.
func (s *closeSearch) correct(slots []int32, placed []Placement) {
	for _, slot := range slots {
		s.corrected[slot] = 0
	}
	for _, p := range placed {
		s.corrected[s.f.slots[p.NodeID]]++
	}
	s.stale = true
}

// slotsAround returns the nodes for an ask that is not a main one: those of the domain, and with a rule only those
// in the domains that the gang uses. The result is never nil, which would mean all nodes.
func (s *closeSearch) slotsAround(c candidate, ask *Ask, placed []Placement) []int32 {
	slots, inUse := []int32{}, map[int32]bool{}
	for k := 0; s.rule != nil && k < len(placed); k++ {
		inUse[s.columns[s.rule.Level].ofSlot[s.f.slots[placed[k].NodeID]]] = true
	}
	for slot := range s.f.slotsFor(ask) {
		inDomain := c.Level == subtree.Levels || s.columns[c.Level].ofSlot[slot] == c.ID
		if inDomain && (s.rule == nil || inUse[s.columns[s.rule.Level].ofSlot[slot]]) {
			slots = append(slots, slot)
		}
	}
	return slots
}
