package fit

import "github.com/berthd/berth/scheduler/topology"

// canHold reports whether the aligned resources fit in the cells in set, and the other resources
// fit anywhere on the node. It ignores devices. The test is exact, because CPU, memory and
// hugepages can be divided freely over cells.
func (x *Fitter) canHold(set []int) bool {
	return x.canHoldCPU(x.allowedCells(set, alignCPU)) && x.canHoldMemory(x.allowedCells(set, alignMemory)) && x.canHoldPages(x.allowedCells(set, alignHugepages))
}

// allowedCells returns the cells that a resource may come from.
func (x *Fitter) allowedCells(set []int, a Alignment) []int {
	if x.search.req.Align&a != 0 {
		return set
	}
	return x.all
}

func (x *Fitter) canHoldMemory(set []int) bool {
	sum := uint64(0)
	for _, c := range set {
		sum += x.search.sums[c].memory
	}
	return sum >= x.search.req.Total.Memory
}

func (x *Fitter) canHoldPages(set []int) bool {
	u := x.search.u
	for _, h := range x.search.req.Total.Hugepages {
		sum := uint64(0)
		for _, c := range set {
			if size := u.Machine().Cells[c].HugepageIndex(h.SizeKiB); size >= 0 {
				sum += u.FreeHugepages(c, size)
			}
		}
		if sum < h.Count {
			return false
		}
	}
	return true
}

// canHoldCPU reports whether the CPU request fits in the cells in set. It assigns the smallest
// whole cores first, up to each cell's capacity. Single threads and shared CPU must fit in the
// remainder.
func (x *Fitter) canHoldCPU(set []int) bool {
	n, u := &x.search.req.Total, x.search.u
	var have totals
	smallest, largest := topology.MaxCPU, 0
	for _, c := range set {
		have = have.plus(x.search.sums[c])
		if cell := &u.Machine().Cells[c]; cell.WholeCores > 0 {
			smallest, largest = min(smallest, cell.CoreThreads), max(largest, cell.MostCoreThreads)
		}
	}
	exclusive := n.Threads
	switch {
	case have.cores < n.Cores:
		return false
	case smallest >= largest:
		exclusive += n.Cores * largest
	case n.Cores > 0:
		cost, enough := x.coreCost(set, n.Cores, smallest, largest)
		if !enough {
			return false
		}
		exclusive += cost
	}
	return exclusive <= have.threads && n.Milli+1000*uint64(exclusive) <= have.milli
}

// coreCost returns the total number of threads in the n smallest free cores, for cells whose cores
// differ in size. Each further core of a cell is at least as large as the previous one, so the
// greedy choice is optimal.
func (x *Fitter) coreCost(set []int, n, smallest, largest int) (threads int, ok bool) {
	u := x.search.u
	x.taken = x.taken[:0]
	for range x.search.sums {
		x.taken = append(x.taken, 0)
	}
	for size := smallest; size <= largest && n > 0; size++ {
		for _, c := range set {
			fitting := (x.search.sums[c].threads - x.taken[c]) / size
			if fitting == 0 || n == 0 {
				continue
			}
			cores := min(n, fitting, u.CoresOf(c, size))
			x.taken[c] += cores * size
			threads, n = threads+cores*size, n-cores
		}
	}
	return threads, n == 0
}
