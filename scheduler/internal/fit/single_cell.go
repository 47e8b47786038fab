package fit

import "github.com/berthd/berth/scheduler/topology"

// pickCores picks up to n whole cores. It prefers the cores with the lowest IDs if lowest is set,
// and otherwise the cores with the fewest threads.
func pickCores(u *topology.Usage, cell, n int, lowest bool, dst, skip *topology.CPUSet) (cores, threads int) {
	c := &u.Machine().Cells[cell]
	size := c.CoreThreads
	if lowest {
		size = c.MostCoreThreads
	}
	for ; cores < n && size <= c.MostCoreThreads; size++ {
		more, taken := u.PickCores(cell, n-cores, size, dst, skip)
		cores, threads = cores+more, threads+taken
	}
	return cores, threads
}

// bestCell returns the fullest cell that can hold n, or -1 if there is none. It prefers cells that
// are already in use.
func bestCell(u *topology.Usage, n *Need) int {
	best, bestUsed, bestWeight := -1, false, uint64(0)
	least := n.LeastMilli()
	for i := range u.Machine().Cells {
		if u.FreeMilli(i) < least || !cellHolds(u, i, n) { // the first test rejects most cells cheaply
			continue
		}
		if used, weight := u.CellUsed(i), cellWeight(u, i); best < 0 || (used != bestUsed && used) || (used == bestUsed && weight < bestWeight) {
			best, bestUsed, bestWeight = i, used, weight
		}
	}
	return best
}

// cellHolds reports whether a cell can hold n. The test is exact, but ignores devices.
func cellHolds(u *topology.Usage, cell int, n *Need) bool {
	if u.FreeMilli(cell) < n.Milli || u.FreeMemory(cell) < n.Memory {
		return false
	}
	if exclusive := n.Threads; n.Cores > 0 || exclusive > 0 {
		s := u.Summary(cell)
		threads, enough := u.CoreCost(cell, n.Cores)
		if exclusive += threads; !enough || exclusive > s.Threads || s.Milli < n.Milli+uint64(exclusive)*1000 {
			return false
		}
	}
	for _, h := range n.Hugepages {
		if size := u.Machine().Cells[cell].HugepageIndex(h.SizeKiB); size < 0 || u.FreeHugepages(cell, size) < h.Count {
			return false
		}
	}
	return true
}

// Weights for expressing free capacity as one number, in millicores. 4 GiB of memory counts as one
// core. The weight of a GPU is so high that work without GPUs avoids cells with free GPUs.
const (
	MemoryPerCore = 4096 // MiB
	GPUWeight     = 64_000
)

// cellWeight returns the weighted free capacity of a cell.
func cellWeight(u *topology.Usage, cell int) uint64 {
	m := u.Machine()
	weight := u.FreeMilli(cell) + u.FreeMemory(cell)*1000/MemoryPerCore
	for kind, name := range m.Kinds {
		if IsGPU(name) {
			weight += uint64(u.FreeDevices(kind, cell)) * GPUWeight
		}
	}
	return weight
}
