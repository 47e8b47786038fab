package state

import "iter"

// sorted iterates over unordered slots by ID, skipping IDs below first. It sorts lazily, so a page
// of a job with 100,000 allocations takes a millisecond.
func (t *allocTable) sorted(slots iter.Seq[uint32], first allocKey) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		var heap entryHeap
		for slot := range slots {
			if key := t.fixed.at(slot).key; key.compare(first) >= 0 {
				heap = append(heap, allocEntry{key: key, slot: slot})
			}
		}
		for i := len(heap)/2 - 1; i >= 0; i-- {
			heap.down(i)
		}
		for len(heap) > 0 {
			if !yield(heap[0].slot) {
				return
			}
			last := len(heap) - 1
			heap[0], heap = heap[last], heap[:last]
			heap.down(0)
		}
	}
}

// entryHeap is a min-heap by ID.
type entryHeap []allocEntry

func (h entryHeap) down(i int) {
	for {
		child := 2*i + 1
		if child >= len(h) {
			return
		}
		if child+1 < len(h) && h[child+1].key.compare(h[child].key) < 0 {
			child++
		}
		if h[i].key.compare(h[child].key) <= 0 {
			return
		}
		h[i], h[child] = h[child], h[i]
		i = child
	}
}
