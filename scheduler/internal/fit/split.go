package fit

import "slices"

// evenSplit divides the aligned resources evenly over the chosen cells. It tracks how much each
// cell still has to supply, indexed by the cell's position in the set. If an amount is not
// divisible, the first cells supply one unit more.
type evenSplit struct {
	milli, memory, cores, threads []uint64
	pages                         [][]uint64 // by index in Request.Total.Hugepages
	order                         []int
}

func (e *evenSplit) reset(req *Request) {
	if req.cells == 0 {
		return
	}
	n := &req.Total
	e.milli, e.memory = divide(e.milli, n.Milli, req.cells), divide(e.memory, n.Memory, req.cells)
	e.cores, e.threads = divide(e.cores, uint64(n.Cores), req.cells), divide(e.threads, uint64(n.Threads), req.cells)
	for len(e.pages) < len(n.Hugepages) {
		e.pages = append(e.pages, nil)
	}
	for i, h := range n.Hugepages {
		e.pages[i] = divide(e.pages[i], h.Count, req.cells)
	}
}

func divide(dst []uint64, total uint64, cells int) []uint64 {
	dst = dst[:0]
	for i := range uint64(cells) {
		part := total / uint64(cells)
		if i < total%uint64(cells) {
			part++
		}
		dst = append(dst, part)
	}
	return dst
}

// share grants n units to a task, divided over the cells as evenly as possible. Any remainder
// comes from the cells that still have the most to supply, so the cells' totals never differ by
// more than one.
func (e *evenSplit) share(remaining []uint64, n uint64, take func(k int, n uint64) bool) bool {
	cells := uint64(len(remaining))
	each, extra := n/cells, n%cells
	e.order = e.order[:0]
	for k := range remaining {
		e.order = append(e.order, k)
	}
	slices.SortStableFunc(e.order, func(a, b int) int {
		switch {
		case remaining[a] > remaining[b]:
			return -1
		case remaining[a] < remaining[b]:
			return 1
		}
		return 0
	})
	for i, k := range e.order {
		part := each
		if uint64(i) < extra {
			part++
		}
		if part > 0 && (part > remaining[k] || !take(k, part)) {
			return false
		}
		remaining[k] -= part
	}
	return true
}
