package topology

import (
	"math/bits"
	"slices"
)

// takeCPUs marks free threads of a cell as taken.
func (u *Usage) takeCPUs(cell int, set *CPUSet) {
	for w, bitmap := range set.words {
		if bitmap != 0 {
			u.takeWord(cell, w, bitmap)
		}
	}
	u.findCores(cell)
}

// takeWord marks the free threads in one bitmap word as taken. It updates their cores without
// branches, because the branches would be mispredicted for every second thread.
func (u *Usage) takeWord(cell, w int, bitmap uint64) {
	layout, c := &u.machine.layout, &u.cells[cell]
	cores := u.words[layout.cells[cell].cores:]
	u.words[w] &^= bitmap
	c.threads -= uint16(bits.OnesCount64(bitmap))
	if layout.cells[cell].threadOffsets != nil {
		return // see findCores
	}
	for ; bitmap != 0; bitmap &= bitmap - 1 {
		core := layout.cpus[w<<6+bits.TrailingZeros64(bitmap)].core
		word := &cores[core>>6]
		c.cores -= uint16(*word >> (core & 63) & 1)
		*word &^= 1 << (core & 63)
	}
}

// releaseCPUs releases threads of a cell and returns their number. A thread that two grants hold
// stays taken. A thread that the cell no longer has is included in the result but otherwise
// ignored.
func (u *Usage) releaseCPUs(cell int, set *CPUSet) (n int) {
	schedulable := &u.machine.Cells[cell].Schedulable
	for w, bitmap := range set.words {
		if bitmap == 0 {
			continue
		}
		n += bits.OnesCount64(bitmap)
		if bitmap &= schedulable.word(w); u.extra != nil {
			bitmap = u.releaseDuplicates(w, bitmap)
		}
		if bitmap != 0 {
			u.releaseWord(cell, w, bitmap)
		}
	}
	u.findCores(cell)
	return n
}

// releaseDuplicates handles the threads in a bitmap word that more than one grant holds. It
// removes one duplicate record for each, and returns the word without those threads.
func (u *Usage) releaseDuplicates(w int, bitmap uint64) uint64 {
	for rest := bitmap; rest != 0; rest &= rest - 1 {
		if removeOne(&u.extra.cpus, w<<6+bits.TrailingZeros64(rest)) {
			bitmap &^= rest & -rest
		}
	}
	return bitmap
}

// releaseWord releases the threads in one bitmap word, and marks a core as free once all its
// threads are free. Reserved threads are never free, so their cores are never marked.
func (u *Usage) releaseWord(cell, w int, bitmap uint64) {
	layout, c := &u.machine.layout, &u.cells[cell]
	cores := u.words[layout.cells[cell].cores:]
	bitmap &^= u.words[w] // ignore threads that are already free
	u.words[w] |= bitmap
	c.threads += uint16(bits.OnesCount64(bitmap))
	if layout.cells[cell].threadOffsets != nil {
		return // see findCores
	}
	for ; bitmap != 0; bitmap &= bitmap - 1 {
		cpu := uint16(w<<6 + bits.TrailingZeros64(bitmap))
		thread, whole := layout.cpus[cpu], uint64(1)
		for other := thread.next; other != cpu; other = layout.cpus[other].next {
			whole &= u.words[other>>6] >> (other & 63)
		}
		word := &cores[thread.core>>6]
		c.cores += uint16(whole &^ (*word >> (thread.core & 63)))
		*word |= whole << (thread.core & 63)
	}
}

// findCores recomputes the free whole cores of a cell that has threadOffsets. Call it after all
// words of a CPU set have been taken or released. For other cells it does nothing, because
// takeWord and releaseWord update their cores thread by thread.
func (u *Usage) findCores(cell int) {
	layout, n := &u.machine.layout.cells[cell], 0
	if layout.threadOffsets == nil {
		return
	}
	for w := range layout.coreWords {
		whole := u.machine.layout.initial[layout.cores+w]
		for _, first := range layout.threadOffsets {
			whole &= bitsFrom(u.words, first+w<<6)
		}
		u.words[layout.cores+w] = whole
		n += bits.OnesCount64(whole)
	}
	u.cells[cell].cores = uint16(n)
}

// bitsFrom returns 64 bits of a bitmap, starting at bit i and padded with zeros.
func bitsFrom(words []uint64, i int) uint64 {
	w, shift := i>>6, i&63
	if w+1 < len(words) {
		return words[w]>>shift | words[w+1]<<(64-shift)
	}
	if w < len(words) {
		return words[w] >> shift
	}
	return 0
}

// coreFree reports whether all threads of a core are free.
func (u *Usage) coreFree(core *Core) bool {
	for _, cpu := range core.cpus {
		if u.words[cpu>>6]&(1<<(cpu&63)) == 0 {
			return false
		}
	}
	return true
}

// forceCPUs takes threads, including those that are already held.
func (u *Usage) forceCPUs(cell int, set *CPUSet) {
	schedulable := &u.machine.Cells[cell].Schedulable
	for w, bitmap := range set.words {
		if bitmap &= schedulable.word(w); bitmap == 0 {
			continue
		}
		free := bitmap & u.words[w]
		u.takeWord(cell, w, free)
		for held := bitmap &^ free; held != 0; held &= held - 1 {
			u.ensureExtra().cpus = append(u.ensureExtra().cpus, uint16(w<<6+bits.TrailingZeros64(held)))
		}
	}
	u.findCores(cell)
}

func (u *Usage) forcePort(port uint16) {
	if u.ports.Contains(port) {
		u.ensureExtra().ports = append(u.ensureExtra().ports, port)
	}
	u.ports.Add(port)
}

func (u *Usage) releasePort(port uint16) {
	if u.extra == nil || !removeOne(&u.extra.ports, int(port)) {
		u.ports.Remove(port)
	}
}

func (u *Usage) ensureExtra() *extraUsage {
	if u.extra == nil {
		u.extra = &extraUsage{}
	}
	return u.extra
}

// removeOne removes one occurrence of x from the list, if there is one.
func removeOne(list *[]uint16, x int) bool {
	i := slices.Index(*list, uint16(x))
	if i >= 0 {
		*list = slices.Delete(*list, i, i+1)
	}
	return i >= 0
}

// PickCores picks up to n free whole cores of a cell that are not in skip, the lowest-numbered
// first. It ignores cores with more than maxThreads threads. It adds the picked threads to the
// sets into and skip, and returns the numbers of cores and threads.
func (u *Usage) PickCores(cell, n, maxThreads int, into, skip *CPUSet) (cores, threads int) {
	layout := &u.machine.layout.cells[cell]
	all := u.machine.Cells[cell].Cores
	if layout.threadOffsets != nil {
		if len(layout.threadOffsets) <= maxThreads {
			cores = u.pickCoresByWord(layout, n, into, skip)
		}
		return cores, cores * len(layout.threadOffsets)
	}
	for w, free := range u.words[layout.cores : layout.cores+layout.coreWords] {
		for ; free != 0 && cores < n; free &= free - 1 {
			core := &all[w<<6+bits.TrailingZeros64(free)]
			if core.Count > maxThreads || len(skip.words) > 0 && core.Threads.Overlaps(*skip) {
				continue
			}
			core.addTo(into)
			core.addTo(skip)
			cores++
			threads += core.Count
		}
	}
	return cores, threads
}

// pickCoresByWord is PickCores for a cell with threadOffsets.
func (u *Usage) pickCoresByWord(layout *cellLayout, n int, into, skip *CPUSet) (cores int) {
	for w, free := range u.words[layout.cores : layout.cores+layout.coreWords] {
		for _, first := range layout.threadOffsets {
			free &^= bitsFrom(skip.words, first+w<<6)
		}
		if bits.OnesCount64(free) > n-cores {
			rest := free
			for range n - cores {
				rest &= rest - 1
			}
			free &^= rest
		}
		if free == 0 {
			continue
		}
		cores += bits.OnesCount64(free)
		for _, first := range layout.threadOffsets {
			into.addWord(first+w<<6, free)
			skip.addWord(first+w<<6, free)
		}
	}
	return cores
}

// CoreCost returns the total number of threads in a cell's n smallest free whole cores, or false
// if the cell has fewer than n.
func (u *Usage) CoreCost(cell, n int) (threads int, ok bool) {
	c := &u.machine.Cells[cell]
	if n > int(u.cells[cell].cores) {
		return 0, false
	}
	if !c.Mixed {
		return n * c.CoreThreads, true
	}
	for size := c.CoreThreads; n > 0; size++ {
		cores := min(n, u.CoresOf(cell, size))
		threads, n = threads+cores*size, n-cores
	}
	return threads, true
}

// CoresOf returns the number of a cell's free whole cores with the given number of threads.
func (u *Usage) CoresOf(cell, threads int) (n int) {
	c := &u.machine.Cells[cell]
	if !c.Mixed {
		if c.CoreThreads == threads {
			n = int(u.cells[cell].cores)
		}
		return n
	}
	for k := range c.Cores {
		if core := &c.Cores[k]; core.Count == threads && core.Whole && u.coreFree(core) {
			n++
		}
	}
	return n
}

func (c *Core) addTo(s *CPUSet) {
	for _, cpu := range c.cpus {
		s.grow(int(cpu>>6) + 1)
		s.words[cpu>>6] |= 1 << (cpu & 63)
	}
}

// PickThreads picks up to n free threads of a cell that are not in skip, adds them to the sets
// into and skip, and returns their number. It prefers threads of partly used cores, so that free
// cores stay whole, and then the lowest-numbered threads.
func (u *Usage) PickThreads(cell, n int, into, skip *CPUSet) (threads int) {
	c := &u.machine.Cells[cell]
	for _, partlyUsed := range []bool{true, false} {
		for k := range c.Cores {
			core := &c.Cores[k]
			if threads == n {
				return threads
			}
			if partlyUsed == (core.Whole && u.coreFree(core) && !core.Threads.Overlaps(*skip)) {
				continue
			}
			for _, cpu := range core.cpus {
				if threads < n && u.words[cpu>>6]&(1<<(cpu&63)) != 0 && !skip.Contains(int(cpu)) {
					into.Add(int(cpu))
					skip.Add(int(cpu))
					threads++
				}
			}
		}
	}
	return threads
}
