package fit

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/scheduler/topology"
)

// cellSearch finds the best set of cells of a given size that can hold a request. See setCost for
// the order. Ties go to the lowest cell indexes.
type cellSearch struct {
	x          *Fitter
	u          *topology.Usage
	req        *Request
	size       int
	firstMatch bool // accept any set that fits
	sums       []totals
	largest    totals // maximum over the cells

	chosen []int
	steps  int
	found  bool
	lowest setCost
	set    []int // the best set so far
	picks  []int32
}

// totals is the free capacity of one or more cells.
type totals struct {
	milli, memory  uint64
	threads, cores int
}

func (s totals) plus(o totals) totals {
	return totals{s.milli + o.milli, s.memory + o.memory, s.threads + o.threads, s.cores + o.cores}
}

// setCost is the cost of a set of cells. Fields are compared in order.
type setCost struct {
	span   uint32 // sum of the distances between the cells
	pick   pickCost
	empty  int
	weight uint64
}

func (c *setCost) compare(o *setCost) int {
	return cmp.Or(cmp.Compare(c.span, o.span), c.pick.compare(&o.pick), cmp.Compare(c.empty, o.empty), cmp.Compare(c.weight, o.weight))
}

// maxSets limits the complete and partial sets that are tried for one size. The limit allows an
// exhaustive search of a node with 16 cells (12,870 sets of 8, and 26,332 partial sets). On larger
// nodes, each cell's neighbours are tried first, and the best set found within the limit is used.
const maxSets = 1 << 16

// begin reads the free capacity of each cell.
func (s *cellSearch) begin(x *Fitter, u *topology.Usage, req *Request) {
	s.x, s.u, s.req = x, u, req
	s.sums, s.largest = s.sums[:0], totals{}
	for i := range u.Machine().Cells {
		free := u.Summary(i)
		s.sums = append(s.sums, totals{free.Milli, free.Memory, free.Threads, free.Cores})
		s.largest.milli, s.largest.memory = max(s.largest.milli, free.Milli), max(s.largest.memory, free.Memory)
		s.largest.threads, s.largest.cores = max(s.largest.threads, free.Threads), max(s.largest.cores, free.Cores)
	}
}

// find searches for the best set of the given size.
func (s *cellSearch) find(size int) bool {
	s.size, s.found, s.steps, s.chosen = size, false, maxSets, s.chosen[:0]
	s.x.picker.budget = maxTotalPicks
	if size == len(s.sums) { // there is only one such set
		for c := range s.sums {
			if s.req.cells > 0 && !cellHolds(s.u, c, &s.req.perCell) {
				return false
			}
			s.chosen = append(s.chosen, c)
		}
		s.evaluate(0)
		return s.found
	}
	if n := len(s.sums); size > 1 && n > 16 {
		for seed := range n {
			s.evaluateNeighbours(seed)
		}
		s.chosen = s.chosen[:0]
	}
	s.grow(0, 0, totals{})
	return s.found
}

// grow extends the chosen set by one cell with an index of at least first.
func (s *cellSearch) grow(first int, span uint32, have totals) {
	missing := s.size - len(s.chosen)
	if missing == 0 {
		s.evaluate(span)
		return
	}
	if !s.canSuffice(have, missing) {
		return
	}
	m := s.u.Machine()
	for c := first; c+missing <= len(s.sums) && (!s.found || !s.firstMatch); c++ {
		if s.steps--; s.steps < 0 {
			return
		}
		wider := span
		for _, o := range s.chosen {
			wider += m.Distance(o, c)
		}
		if s.found && wider > s.lowest.span || s.req.cells > 0 && !cellHolds(s.u, c, &s.req.perCell) {
			continue
		}
		s.chosen = append(s.chosen, c)
		s.grow(c+1, wider, have.plus(s.sums[c]))
		s.chosen = s.chosen[:len(s.chosen)-1]
	}
}

// canSuffice reports whether adding the given number of missing cells could supply the rest of the
// request.
func (s *cellSearch) canSuffice(have totals, missing int) bool {
	n, req := &s.req.Total, s.req
	if req.Align&alignMemory != 0 && have.memory+uint64(missing)*s.largest.memory < n.Memory {
		return false
	}
	return req.Align&alignCPU == 0 || have.milli+uint64(missing)*s.largest.milli >= req.LeastMilli &&
		have.cores+missing*s.largest.cores >= n.Cores && have.threads+missing*s.largest.threads >= n.Cores+n.Threads
}

// evaluate tests the chosen set and keeps it if it is the best so far.
func (s *cellSearch) evaluate(span uint32) {
	if !s.x.canHold(s.chosen) {
		return
	}
	cost := setCost{span: span}
	var inside cellMask
	for _, c := range s.chosen {
		inside |= 1 << c
	}
	if len(s.req.DeviceRequests) > 0 {
		all := len(s.chosen) == len(s.sums) && s.req.Policy == Anywhere && s.req.cells == 0
		if !s.x.picker.pick(inside, all) {
			return
		}
		cost.pick = s.x.picker.lowest
	}
	if s.size < len(s.sums) {
		for _, c := range s.chosen {
			if !s.u.CellUsed(c) {
				cost.empty++
			}
			cost.weight += cellWeight(s.u, c)
		}
	}
	if s.found {
		if by := cost.compare(&s.lowest); by > 0 || by == 0 && slices.Compare(s.chosen, s.set) >= 0 {
			return
		}
	}
	s.found, s.lowest = true, cost
	s.set = append(s.set[:0], s.chosen...)
	s.picks = append(s.picks[:0], s.x.picker.best...)
}

// evaluateNeighbours evaluates the cells that are closest to seed.
func (s *cellSearch) evaluateNeighbours(seed int) {
	m := s.u.Machine()
	s.chosen = s.chosen[:0]
	for c := range s.sums {
		if s.req.cells == 0 || cellHolds(s.u, c, &s.req.perCell) {
			s.chosen = append(s.chosen, c)
		}
	}
	if len(s.chosen) < s.size {
		return
	}
	slices.SortStableFunc(s.chosen, func(a, b int) int { return cmp.Compare(m.Distance(seed, a), m.Distance(seed, b)) })
	s.chosen = s.chosen[:s.size]
	slices.Sort(s.chosen)
	span := uint32(0)
	for i, a := range s.chosen {
		for _, b := range s.chosen[i+1:] {
			span += m.Distance(a, b)
		}
	}
	s.evaluate(span)
}

// fewestKey is the cache key of Fitter.fewestCells.
type fewestKey struct {
	machine *topology.Machine
	shape   string
}

// maxFewest is the size at which the cache in Fitter.fewestCells is cleared.
const maxFewest = 4096

// fewestCells returns the number of cells that a request needs on an empty node, or 0 if it does
// not fit.
func fewestCells(m *topology.Machine, req *Request) int {
	var x Fitter
	return x.cachedFewestCells(m, req)
}

// cachedFewestCells is fewestCells with a cache.
func (x *Fitter) cachedFewestCells(m *topology.Machine, req *Request) int {
	key := fewestKey{m, req.Key}
	if n, ok := x.fewestCells[key]; ok {
		return n
	}
	if x.fewestCells == nil || len(x.fewestCells) >= maxFewest {
		x.fewestCells = map[fewestKey]int{}
	}
	var fresh Fitter
	empty, n := topology.NewUsage(m), 0
	if fresh.begin(empty, req) {
		fresh.search.firstMatch = true
		for k := 1; k <= len(m.Cells) && n == 0; k++ {
			if fresh.search.find(k) {
				n = k
			}
		}
	}
	x.fewestCells[key] = n
	return n
}
