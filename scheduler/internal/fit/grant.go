package fit

import (
	"slices"

	"github.com/berthd/berth/scheduler/topology"
)

// grantWriter builds a grant task by task, and tracks the remaining capacity. Aligned resources
// come from the chosen cells. Other resources may come from any cell, but the chosen cells are
// used first. Fitter.canHold has already checked that the capacity suffices.
type grantWriter struct {
	u     *topology.Usage
	req   *Request
	set   []int // the chosen cells
	cells []int // the chosen cells, then the others
	// smallestFirst prefers cores with fewer threads.
	smallestFirst bool
	milli         []uint64
	memory        []uint64
	threads       []int
	cores         []int
	pages         [][]uint64
	skip          topology.CPUSet // exclusive threads already chosen
	// parts holds a cell grant for every task and cell, indexed by task and then by cell.
	parts    []topology.CellGrant
	occupied []bool // by part: the task already has a resource in that cell
	order    []int
	split    evenSplit
}

// reset starts from the node's free capacity.
func (r *grantWriter) reset(s *cellSearch, smallestFirst bool, parts []topology.CellGrant) {
	r.u, r.req, r.set, r.smallestFirst, r.parts = s.u, s.req, s.set, smallestFirst, parts
	r.cells = append(r.cells[:0], s.set...)
	r.milli, r.memory, r.threads, r.cores = r.milli[:0], r.memory[:0], r.threads[:0], r.cores[:0]
	for i, free := range s.sums {
		if len(s.set) < len(s.sums) && !slices.Contains(s.set, i) {
			r.cells = append(r.cells, i)
		}
		r.milli, r.memory = append(r.milli, free.milli), append(r.memory, free.memory)
		r.threads, r.cores = append(r.threads, free.threads), append(r.cores, free.cores)
	}
	if len(r.req.Total.Hugepages) > 0 {
		r.countPages()
	}
	r.skip.Clear()
	r.occupied = slices.Grow(r.occupied[:0], len(parts))[:len(parts)]
	clear(r.occupied)
	r.split.reset(r.req)
}

// countPages reads the free hugepages by cell and size.
func (r *grantWriter) countPages() {
	cells := r.u.Machine().Cells
	for len(r.pages) < len(cells) {
		r.pages = append(r.pages, nil)
	}
	for i := range cells {
		r.pages[i] = r.pages[i][:0]
		for size := range cells[i].Hugepages {
			r.pages[i] = append(r.pages[i], r.u.FreeHugepages(i, size))
		}
	}
}

// write grants everything except devices. All tasks get their whole cores first, because cores are
// the hardest resource to fit.
func (r *grantWriter) write() bool {
	need := &r.req.Total
	return (need.Cores == 0 || r.each((*grantWriter).addCores)) && (need.Threads == 0 || r.each((*grantWriter).addThreads)) &&
		r.each((*grantWriter).addShared) && r.each((*grantWriter).addMemory) && (len(need.Hugepages) == 0 || r.each((*grantWriter).addHugepages))
}

func (r *grantWriter) each(add func(r *grantWriter, i int, t *taskNeed) bool) bool {
	for i := range r.req.Tasks {
		if !add(r, i, &r.req.Tasks[i]) {
			return false
		}
	}
	return true
}

// part returns a task's grant in a cell.
func (r *grantWriter) part(task, cell int) *topology.CellGrant {
	at := task*len(r.milli) + cell
	r.occupied[at] = true
	return &r.parts[at]
}

// preferCell makes a task prefer the cell of its device for CPU and memory.
func (r *grantWriter) preferCell(task, cell int) {
	if cell >= 0 {
		r.occupied[task*len(r.milli)+cell] = true
	}
}

// cellOrder returns the cells that a task's resource may come from, in order of preference. The
// chosen cells precede the other cells. Within each of those two lists, the cells that the task
// already uses come first. The remaining cells are sorted by distance from the first cell that the
// task uses.
func (r *grantWriter) cellOrder(task int, a Alignment) []int {
	cells := r.cells
	if r.req.Align&a != 0 {
		cells = r.set
	}
	home := r.occupied[task*len(r.milli):][:len(r.milli)]
	first := slices.Index(home, true)
	if first < 0 || len(cells) == 1 {
		return cells
	}
	m := r.u.Machine()
	rank := func(c int) uint32 {
		if home[c] {
			return 0
		}
		return 1 + m.Distance(first, c)
	}
	r.order = append(r.order[:0], cells...)
	insertionSort(r.order[:len(r.set)], rank)
	insertionSort(r.order[len(r.set):], rank)
	return r.order
}

// insertionSort is a stable sort that is fast for the few cells of a node.
func insertionSort(list []int, rank func(int) uint32) {
	for i := 1; i < len(list); i++ {
		for k := i; k > 0 && rank(list[k]) < rank(list[k-1]); k-- {
			list[k], list[k-1] = list[k-1], list[k]
		}
	}
}

// isSplit reports whether a resource is split evenly over the cells.
func (r *grantWriter) isSplit(a Alignment) bool { return r.req.cells > 0 && r.req.Align&a != 0 }

func (r *grantWriter) addCores(i int, t *taskNeed) bool {
	if r.isSplit(alignCPU) {
		return r.split.share(r.split.cores, uint64(t.Cores), func(k int, n uint64) bool { return r.takeCores(i, r.set[k], int(n)) == int(n) })
	}
	if r.smallestFirst && t.Cores > 0 {
		return r.takeSmallestCores(i, t.Cores)
	}
	return r.addExclusive(i, t.Cores, r.cores, r.takeCores)
}

func (r *grantWriter) addThreads(i int, t *taskNeed) bool {
	if r.isSplit(alignCPU) {
		return r.split.share(r.split.threads, uint64(t.Threads), func(k int, n uint64) bool { return r.takeThreads(i, r.set[k], int(n)) == int(n) })
	}
	return r.addExclusive(i, t.Threads, r.threads, r.takeThreads)
}

// addExclusive grants n cores or threads, in one cell if possible.
func (r *grantWriter) addExclusive(task, n int, free []int, take func(task, cell, n int) int) bool {
	if n == 0 {
		return true
	}
	cells := r.cellOrder(task, alignCPU)
	for _, c := range cells {
		if free[c] >= n {
			if n -= take(task, c, n); n == 0 {
				return true
			}
		}
	}
	for _, c := range cells {
		if n -= take(task, c, min(n, free[c])); n == 0 {
			return true
		}
	}
	return false
}

// takeCores grants up to n whole cores of a cell.
func (r *grantWriter) takeCores(task, cell, n int) int {
	if n == 0 {
		return 0
	}
	c := &r.u.Machine().Cells[cell]
	if c.Mixed && !r.smallestFirst {
		n = min(n, r.threads[cell]/c.MostCoreThreads)
	}
	cores, threads := pickCores(r.u, cell, n, !r.smallestFirst, &r.part(task, cell).CPUs, &r.skip)
	r.charge(cell, cores, threads)
	return cores
}

func (r *grantWriter) charge(cell, cores, threads int) {
	r.milli[cell] -= 1000 * uint64(threads)
	r.threads[cell] -= threads
	r.cores[cell] -= cores
	if size := r.u.Machine().Cells[cell].CoreThreads; size > 0 {
		r.cores[cell] = min(r.cores[cell], r.threads[cell]/size)
	}
}

// takeSmallestCores grants the cores with the fewest threads, from any permitted cell.
func (r *grantWriter) takeSmallestCores(task, n int) bool {
	maxThreads := 0
	for _, c := range r.cells {
		maxThreads = max(maxThreads, r.u.Machine().Cells[c].MostCoreThreads)
	}
	cells := r.cellOrder(task, alignCPU)
	for size := 1; size <= maxThreads; size++ {
		for _, c := range cells {
			if wanted := min(n, r.threads[c]/size); wanted > 0 {
				cores, threads := r.u.PickCores(c, wanted, size, &r.part(task, c).CPUs, &r.skip)
				r.charge(c, cores, threads)
				n -= cores
			}
		}
	}
	return n == 0
}

// takeThreads grants up to n single threads of a cell.
func (r *grantWriter) takeThreads(task, cell, n int) int {
	if n == 0 {
		return 0
	}
	threads := r.u.PickThreads(cell, n, &r.part(task, cell).CPUs, &r.skip)
	r.charge(cell, 0, threads)
	return threads
}

// addShared grants shared CPU in one cell if possible. It prefers a cell that also has enough free
// memory for the task.
func (r *grantWriter) addShared(i int, t *taskNeed) bool {
	grant := func(c int, n uint64) { r.part(i, c).CPUMilli += uint32(n) }
	if r.isSplit(alignCPU) {
		return r.split.share(r.split.milli, t.Milli, func(k int, n uint64) bool { return r.take(r.set[k], n, r.milli, grant) })
	}
	if t.Milli == 0 {
		return true
	}
	cells := r.cellOrder(i, alignCPU)
	for _, memory := range [2]uint64{t.Memory, 0} {
		for _, c := range cells {
			if r.milli[c] >= t.Milli && r.memory[c] >= memory {
				return r.take(c, t.Milli, r.milli, grant)
			}
		}
	}
	return r.fill(cells, t.Milli, r.milli, grant)
}

// addMemory grants memory, preferably in the cells of the task's CPUs.
func (r *grantWriter) addMemory(i int, t *taskNeed) bool {
	grant := func(c int, n uint64) { r.part(i, c).MemoryMiB += n }
	if r.isSplit(alignMemory) {
		return r.split.share(r.split.memory, t.Memory, func(k int, n uint64) bool { return r.take(r.set[k], n, r.memory, grant) })
	}
	return r.fill(r.cellOrder(i, alignMemory), t.Memory, r.memory, grant)
}

// take grants n units of a resource from one cell. It reports false if the cell has too few.
func (r *grantWriter) take(cell int, n uint64, free []uint64, grant func(cell int, n uint64)) bool {
	if n == 0 {
		return true
	}
	if free[cell] < n {
		return false
	}
	free[cell] -= n
	grant(cell, n)
	return true
}

// fill grants n units of a resource, using up the cells in order.
func (r *grantWriter) fill(cells []int, n uint64, free []uint64, grant func(cell int, n uint64)) bool {
	for _, c := range cells {
		part := min(n, free[c])
		r.take(c, part, free, grant)
		n -= part
	}
	return n == 0
}

func (r *grantWriter) addHugepages(i int, t *taskNeed) bool {
	for _, h := range t.Hugepages {
		if r.isSplit(alignHugepages) {
			remaining := r.split.pages[r.req.Total.pageIndex(h.SizeKiB)]
			if !r.split.share(remaining, h.Count, func(k int, n uint64) bool { return r.takePages(i, r.set[k], h.SizeKiB, n) == n }) {
				return false
			}
			continue
		}
		n := h.Count
		for _, c := range r.cellOrder(i, alignHugepages) {
			n -= r.takePages(i, c, h.SizeKiB, n)
		}
		if n > 0 {
			return false
		}
	}
	return true
}

// takePages grants up to n pages of a cell.
func (r *grantWriter) takePages(task, cell int, sizeKiB, n uint64) uint64 {
	size := r.u.Machine().Cells[cell].HugepageIndex(sizeKiB)
	if size < 0 {
		return 0
	}
	if n = min(n, r.pages[cell][size]); n > 0 {
		r.pages[cell][size] -= n
		part := r.part(task, cell)
		part.Hugepages = append(part.Hugepages, topology.Hugepages{SizeKiB: sizeKiB, Count: n})
	}
	return n
}
