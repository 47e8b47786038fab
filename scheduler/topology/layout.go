package topology

// layout describes Usage.words for one Machine. The words hold, in order:
//
//	a bitmap of the free schedulable threads, by CPU number
//	for each cell, a bitmap of its free whole cores
//	for each cell and page size, the number of pages in use
type layout struct {
	cpuWords int
	cells    []cellLayout
	initial  []uint64    // the words of an empty usage
	cpus     []cpuLayout // by CPU number
}

// cpuLayout locates a thread. core is the index of its core in the cell. next is the next thread
// of the same core, in a circular list.
type cpuLayout struct{ core, next uint16 }

// cellLayout holds a cell's offsets in Usage.words and precomputed constants.
type cellLayout struct {
	// threadOffsets holds the threads of the first core if the cell has the usual numbering, in
	// which the n-th threads of all cores are consecutive. Thread and core bitmaps can then be
	// converted a word at a time. With any other numbering, threadOffsets is nil.
	threadOffsets []int
	cores, pages  int // offsets of the core bitmap and of the hugepage counters
	coreWords     int
	milli, memory int64 // capacity
	// coreShare is the reciprocal of the number of threads in the smallest whole core, in units of
	// 2^-32 and rounded up. It converts threads to cores without a division. The rounding error is
	// too small to add a core for any possible thread count.
	coreShare uint64
	// milliPart and memoryPart are one millicore and one MiB as fractions of the capacity, in
	// units of 2^-44. memoryless is wholePart if the cell has no memory, and otherwise 0.
	milliPart, memoryPart, memoryless uint64
}

// wholePart represents 1 in the results of Usage.Freest.
const wholePart = 1 << 24

func (l *layout) derive(m *Machine) {
	*l = layout{cells: make([]cellLayout, len(m.Cells))}
	highest := -1
	for i := range m.Cells {
		for k := range m.Cells[i].Cores {
			for cpu := range m.Cells[i].Cores[k].Threads.All() {
				highest = max(highest, cpu)
			}
		}
	}
	l.cpus = make([]cpuLayout, highest+1)
	l.cpuWords = (highest + 64) / 64
	next := l.cpuWords
	for i := range m.Cells {
		c := &l.cells[i]
		c.cores, c.coreWords = next, (len(m.Cells[i].Cores)+63)/64
		c.pages = next + c.coreWords
		next = c.pages + len(m.Cells[i].Hugepages)
		c.milli, c.memory = int64(m.Cells[i].Threads)*1000, int64(m.Cells[i].MemoryMiB)
		size := uint64(max(m.Cells[i].CoreThreads, 1))
		c.coreShare = (1<<32 + size - 1) / size
		if c.milli > 0 {
			c.milliPart = wholePart << 20 / uint64(c.milli)
		}
		if c.memoryless = wholePart; c.memory > 0 {
			c.memoryPart, c.memoryless = wholePart<<20/uint64(c.memory), 0
		}
	}
	l.initial = make([]uint64, next)
	for i := range m.Cells {
		l.fill(&m.Cells[i], &l.cells[i])
		l.cells[i].threadOffsets = threadOffsetsOf(m.Cells[i].Cores)
	}
}

func threadOffsetsOf(cores []Core) (offsets []int) {
	for k := range cores {
		if cores[k].Count != cores[0].Count {
			return nil
		}
		for t, cpu := range cores[k].cpus {
			if k == 0 {
				offsets = append(offsets, int(cpu))
			} else if int(cpu) != offsets[t]+k {
				return nil
			}
		}
	}
	return offsets
}

// fill sets the initial words of an empty cell.
func (l *layout) fill(cell *Cell, offsets *cellLayout) {
	for w, bits := range cell.Schedulable.words {
		l.initial[w] |= bits
	}
	for k := range cell.Cores {
		core := &cell.Cores[k]
		core.cpus = make([]uint16, 0, core.Count)
		for cpu := range core.Threads.All() {
			core.cpus = append(core.cpus, uint16(cpu))
		}
		for i, cpu := range core.cpus {
			l.cpus[cpu] = cpuLayout{core: uint16(k), next: core.cpus[(i+1)%len(core.cpus)]}
		}
		if core.Whole {
			l.initial[offsets.cores+k>>6] |= 1 << (k & 63)
		}
	}
}

// classOf returns the index in Usage.devices of the count of wholly free devices of a kind in a
// cell, or without a known cell if cell is -1.
func (m *Machine) classOf(kind, cell int) int {
	return len(m.Devices) + kind*(len(m.Cells)+1) + cell + 1
}
