package topology

import (
	"math/bits"
	"slices"
)

// takeCPUs takes threads of a cell that are free.
func (u *Usage) takeCPUs(cell int, set *CPUSet) {
	for w, bitmap := range set.words {
		if bitmap != 0 {
			u.takeWord(cell, w, bitmap)
		}
	}
	u.findCores(cell)
}

// takeWord takes free threads of one word. What becomes of their cores has no branch that
// depends on it: it would be foretold wrongly for every other thread.
func (u *Usage) takeWord(cell, w int, bitmap uint64) {
	layout, c := &u.machine.layout, &u.cells[cell]
	cores := u.words[layout.cells[cell].cores:]
	u.words[w] &^= bitmap
	c.threads -= uint16(bits.OnesCount64(bitmap))
	if layout.cells[cell].strands != nil {
		return // see findCores
	}
	for ; bitmap != 0; bitmap &= bitmap - 1 {
		core := layout.cpus[w<<6+bits.TrailingZeros64(bitmap)].core
		word := &cores[core>>6]
		c.cores -= uint16(*word >> (core & 63) & 1)
		*word &^= 1 << (core & 63)
	}
}

// giveCPUs gives threads of a cell back, and says how many those were. A thread that is
// held twice stays held by the other; one that the cell does not have (any more) only
// counts.
func (u *Usage) giveCPUs(cell int, set *CPUSet) (n int) {
	schedulable := &u.machine.Cells[cell].Schedulable
	for w, bitmap := range set.words {
		if bitmap == 0 {
			continue
		}
		n += bits.OnesCount64(bitmap)
		if bitmap &= schedulable.word(w); u.rare != nil {
			bitmap = u.heldOnce(w, bitmap)
		}
		if bitmap != 0 {
			u.giveWord(cell, w, bitmap)
		}
	}
	u.findCores(cell)
	return n
}

// heldOnce leaves those threads out that somebody else holds, too, who holds them alone now.
func (u *Usage) heldOnce(w int, bitmap uint64) uint64 {
	for left := bitmap; left != 0; left &= left - 1 {
		if drop(&u.rare.cpus, w<<6+bits.TrailingZeros64(left)) {
			bitmap &^= left & -left
		}
	}
	return bitmap
}

// giveWord gives threads of one word back, and the cores that are whole again. Threads that
// are reserved are never free, so their cores are never whole.
func (u *Usage) giveWord(cell, w int, bitmap uint64) {
	layout, c := &u.machine.layout, &u.cells[cell]
	cores := u.words[layout.cells[cell].cores:]
	bitmap &^= u.words[w] // nobody held those
	u.words[w] |= bitmap
	c.threads += uint16(bits.OnesCount64(bitmap))
	if layout.cells[cell].strands != nil {
		return // see findCores
	}
	for ; bitmap != 0; bitmap &= bitmap - 1 {
		cpu := uint16(w<<6 + bits.TrailingZeros64(bitmap))
		at, whole := layout.cpus[cpu], uint64(1)
		for other := at.next; other != cpu; other = layout.cpus[other].next {
			whole &= u.words[other>>6] >> (other & 63)
		}
		word := &cores[at.core>>6]
		c.cores += uint16(whole &^ (*word >> (at.core & 63)))
		*word |= whole << (at.core & 63)
	}
}

// findCores makes the free whole cores of a cell with strands anew, once all words of a set are
// taken or given. Other cells follow thread by thread.
func (u *Usage) findCores(cell int) {
	at, n := &u.machine.layout.cells[cell], 0
	if at.strands == nil {
		return
	}
	for w := range at.coreWords {
		whole := u.machine.layout.initial[at.cores+w]
		for _, first := range at.strands {
			whole &= bitsFrom(u.words, first+w<<6)
		}
		u.words[at.cores+w] = whole
		n += bits.OnesCount64(whole)
	}
	u.cells[cell].cores = uint16(n)
}

// bitsFrom gives the 64 bits of a bitmap that begin with the i-th; 0 where it has ended.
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

// coreFree says that none of the core's threads is taken.
func (u *Usage) coreFree(core *Core) bool {
	for _, cpu := range core.cpus {
		if u.words[cpu>>6]&(1<<(cpu&63)) == 0 {
			return false
		}
	}
	return true
}

// forceCPUs takes threads, also those that are held already.
func (u *Usage) forceCPUs(cell int, set *CPUSet) {
	schedulable := &u.machine.Cells[cell].Schedulable
	for w, bitmap := range set.words {
		if bitmap &= schedulable.word(w); bitmap == 0 {
			continue
		}
		free := bitmap & u.words[w]
		u.takeWord(cell, w, free)
		for held := bitmap &^ free; held != 0; held &= held - 1 {
			u.ensureRare().cpus = append(u.ensureRare().cpus, uint16(w<<6+bits.TrailingZeros64(held)))
		}
	}
	u.findCores(cell)
}

func (u *Usage) forcePort(port uint16) {
	if u.ports.Contains(port) {
		u.ensureRare().ports = append(u.ensureRare().ports, port)
	}
	u.ports.Add(port)
}

func (u *Usage) givePort(port uint16) {
	if u.rare == nil || !drop(&u.rare.ports, int(port)) {
		u.ports.Remove(port)
	}
}

func (u *Usage) ensureRare() *rareUsage {
	if u.rare == nil {
		u.rare = &rareUsage{}
	}
	return u.rare
}

// drop takes one x out of the list, where there is one.
func drop(list *[]uint16, x int) bool {
	i := slices.Index(*list, uint16(x))
	if i >= 0 {
		*list = slices.Delete(*list, i, i+1)
	}
	return i >= 0
}

// PickCores puts the threads of up to n whole cores of a cell that are free and not in
// skip, the lowest first, into both sets, and says how many cores and threads those are.
// Cores of more than most threads are left out.
func (u *Usage) PickCores(cell, n, most int, into, skip *CPUSet) (cores, threads int) {
	at := &u.machine.layout.cells[cell]
	all := u.machine.Cells[cell].Cores
	if at.strands != nil {
		if len(at.strands) <= most {
			cores = u.pickStrands(at, n, into, skip)
		}
		return cores, cores * len(at.strands)
	}
	for w, free := range u.words[at.cores : at.cores+at.coreWords] {
		for ; free != 0 && cores < n; free &= free - 1 {
			core := &all[w<<6+bits.TrailingZeros64(free)]
			if core.Count > most || len(skip.words) > 0 && core.Threads.Overlaps(*skip) {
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

// pickStrands is PickCores for a cell with strands.
func (u *Usage) pickStrands(at *cellLayout, n int, into, skip *CPUSet) (cores int) {
	for w, free := range u.words[at.cores : at.cores+at.coreWords] {
		for _, first := range at.strands {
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
		for _, first := range at.strands {
			into.addWord(first+w<<6, free)
			skip.addWord(first+w<<6, free)
		}
	}
	return cores
}

// CoreCost is how many threads the n smallest free whole cores of a cell have; false:
// there are fewer cores.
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

// CoresOf is how many free whole cores of a cell have so many threads.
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

// PickThreads puts up to n threads of a cell that are free and not in skip into both
// sets, and says how many: those of cores that are broken already first, so that whole
// cores stay whole, then the lowest.
func (u *Usage) PickThreads(cell, n int, into, skip *CPUSet) (threads int) {
	c := &u.machine.Cells[cell]
	for _, broken := range []bool{true, false} {
		for k := range c.Cores {
			core := &c.Cores[k]
			if threads == n {
				return threads
			}
			if broken == (core.Whole && u.coreFree(core) && !core.Threads.Overlaps(*skip)) {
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
