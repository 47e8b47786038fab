package topology

// Usage accounts for the grants on one node. Add rejects a grant that does not fit, so only Force
// can overcommit. Add, Remove and Force of a grant without ports need no heap allocation. A Usage
// is not safe for concurrent use.
type Usage struct {
	machine *Machine
	cells   []cellUsage
	words   []uint64 // see layout
	// devices holds the granted thousandths of each device, followed by the number of wholly free
	// devices by kind and cell.
	devices []uint16
	ports   PortSet
	diskMiB uint64
	grants  uint32 // number of grants, except best-effort ones
	whole   uint32 // number of whole-node grants
	// stray counts the grants on cells that the node no longer has. Their real usage is unknown,
	// so Add rejects all grants until they are released.
	stray uint32
	sum   Summary     // total of all cells
	pages uint64      // MiB of free hugepages in all cells
	extra *extraUsage // nil until needed
}

// cellUsage is the free capacity of one cell.
type cellUsage struct {
	memory  int64  // free MiB; negative if overcommitted
	milli   int64  // free millicores; an exclusive thread takes 1000
	extras  uint64 // granted hugepages and device shares
	threads uint16 // number of free threads
	cores   uint16 // number of free whole cores
	pages   uint32 // MiB of free hugepages of all sizes
}

// extraUsage holds the state that few nodes need, so that Usage stays small.
type extraUsage struct {
	cpus, ports       []uint16 // granted more than once because of Force
	claims            []VolumeClaim
	ranges            []PortRange
	swapMiB           uint64
	offer, bestEffort BestEffort // the capacity for best-effort work, and its granted part
}

// NewUsage returns the usage of an empty node.
func NewUsage(m *Machine) *Usage {
	u := &Usage{
		machine: m,
		cells:   make([]cellUsage, len(m.Cells)),
		words:   make([]uint64, len(m.layout.initial)),
		devices: make([]uint16, m.classOf(len(m.Kinds), -1)),
	}
	u.clear()
	return u
}

// clear removes all grants.
func (u *Usage) clear() {
	m := u.machine
	u.ports.words, u.extra = u.ports.words[:0], nil
	u.diskMiB, u.grants, u.whole, u.stray = 0, 0, 0, 0
	copy(u.words, m.layout.initial)
	clear(u.devices)
	u.sum, u.pages = Summary{}, 0
	for i := range m.Cells {
		layout := &m.layout.cells[i]
		u.cells[i] = cellUsage{memory: layout.memory, milli: layout.milli, threads: uint16(m.Cells[i].Threads), cores: uint16(m.Cells[i].WholeCores)}
		u.countPages(i)
		u.updateSum(i, Summary{})
	}
	for i := range m.Devices {
		if d := &m.Devices[i]; d.Healthy {
			u.devices[m.classOf(d.kind, d.Cell)]++
		}
	}
}

// Machine returns the node's hardware.
func (u *Usage) Machine() *Machine { return u.machine }

// Summary is the free capacity of one cell or of all cells. It must have at most four fields, so
// that the compiler keeps it in registers.
type Summary struct {
	// Milli is in millicores, and Memory in MiB.
	Milli, Memory uint64
	// Threads and Cores can be granted exclusively. Cores is an upper bound if the cores of a cell
	// differ in size.
	Threads, Cores int
}

// Summary returns the free capacity of the cell with index i. It avoids unpredictable branches.
func (u *Usage) Summary(i int) Summary {
	c, layout := &u.cells[i], &u.machine.layout.cells[i]
	milli := atLeast0(c.milli)
	threads := uint64(uint32(milli) / 1000)
	return Summary{
		Milli: milli, Memory: atLeast0(c.memory),
		Threads: int(min(uint64(c.threads), threads)),
		Cores:   int(min(uint64(c.cores), threads*layout.coreShare>>32)),
	}
}

// Freest returns the free fraction of the emptiest cell, and the sum of the fractions of all
// cells, in units of 2^-24. A cell's free fraction is the smaller of its free CPU fraction and its
// free memory fraction. A cell without memory uses only the CPU fraction, and a cell without CPUs
// has a fraction of 0.
func (u *Usage) Freest() (part, all uint64) {
	for i := range u.cells {
		c, layout := &u.cells[i], &u.machine.layout.cells[i]
		free := min(atLeast0(c.milli)*layout.milliPart>>20, atLeast0(c.memory)*layout.memoryPart>>20+layout.memoryless)
		part, all = max(part, free), all+free
	}
	return part, all
}

// Sum returns the total of all cells' summaries. It is maintained incrementally, because a change
// usually affects one cell.
func (u *Usage) Sum() Summary { return u.sum }

// updateSum updates the total after cell i has changed. before is its earlier summary.
func (u *Usage) updateSum(i int, before Summary) {
	after := u.Summary(i)
	u.sum.Milli += after.Milli - before.Milli
	u.sum.Memory += after.Memory - before.Memory
	u.sum.Threads += after.Threads - before.Threads
	u.sum.Cores += after.Cores - before.Cores
}

// CellUsed reports whether anything is granted in the cell with index i.
func (u *Usage) CellUsed(i int) bool {
	c, layout := &u.cells[i], &u.machine.layout.cells[i]
	return c.memory != layout.memory || c.milli != layout.milli || c.extras != 0
}

// Used reports whether the node has any grant other than for best-effort work.
func (u *Usage) Used() bool { return u.grants > 0 }

// Whole reports whether a grant holds the whole node, so that nothing more fits.
func (u *Usage) Whole() bool { return u.whole > 0 }

// Stray reports whether a grant is on a cell that no longer exists, so that nothing more fits.
func (u *Usage) Stray() bool { return u.stray > 0 }

// FreeMilli returns the free millicores of the cell with index i.
func (u *Usage) FreeMilli(i int) uint64 { return atLeast0(u.cells[i].milli) }

// FreeMemory returns the free MiB of the cell with index i.
func (u *Usage) FreeMemory(i int) uint64 { return atLeast0(u.cells[i].memory) }

// FreeHugepages returns the free pages of one size in a cell, both given by index.
func (u *Usage) FreeHugepages(i, size int) uint64 {
	return remaining(u.machine.Cells[i].Hugepages[size].Count, u.words[u.machine.layout.cells[i].pages+size])
}

// FreeHugeMiB returns the MiB of free hugepages in the cell with index i.
func (u *Usage) FreeHugeMiB(i int) uint32 { return u.cells[i].pages }

// SumHugeMiB returns the sum of FreeHugeMiB over all cells.
func (u *Usage) SumHugeMiB() uint64 { return u.pages }

// FreeThreads returns a new set with the threads of cell i that are not granted exclusively.
func (u *Usage) FreeThreads(i int) CPUSet {
	free := u.machine.Cells[i].Schedulable.Clone()
	for w := range free.words {
		free.words[w] &= u.words[w]
	}
	return free
}

// FreeDevice returns the free thousandths of the device with index i, or 0 if it is unhealthy.
func (u *Usage) FreeDevice(i int) uint32 {
	if !u.machine.Devices[i].Healthy {
		return 0
	}
	return uint32(remaining(WholeDevice, uint64(u.devices[i])))
}

// FreeDevices returns the number of wholly free devices of a kind (see Machine.Kind) in a cell.
// Cell -1 counts the devices without a known cell.
func (u *Usage) FreeDevices(kind, cell int) int {
	return int(u.devices[u.machine.classOf(kind, cell)])
}

// LargestShare returns the largest free share, in thousandths, on any shareable device of a kind.
func (u *Usage) LargestShare(kind int) (largest uint32) {
	for i := range u.machine.Devices {
		if d := &u.machine.Devices[i]; d.kind == kind && d.Shareable {
			largest = max(largest, u.FreeDevice(i))
		}
	}
	return largest
}

// FreeDisk returns the free disk space in MiB.
func (u *Usage) FreeDisk() uint64 { return remaining(u.machine.DiskMiB, u.diskMiB) }

// FreeSwap returns the free swap space in MiB.
func (u *Usage) FreeSwap() uint64 {
	if u.extra == nil {
		return u.machine.SwapMiB
	}
	return remaining(u.machine.SwapMiB, u.extra.swapMiB)
}

// PortFree reports whether a port can be granted for both protocols on all addresses.
func (u *Usage) PortFree(port uint16) bool { return u.RangeFree(PortRange{First: port, Last: port}) }

// NextPort returns the lowest free dynamic port that is at least first, or 0.
func (u *Usage) NextPort(first uint16) uint16 {
	r, _ := u.NextRange(PortRange{First: first, Last: first}, nil)
	return r.First
}

// remaining returns capacity minus used, or 0 if that is negative.
func remaining(capacity, used uint64) uint64 {
	return capacity - min(used, capacity)
}

func atLeast0(n int64) uint64 { return uint64(max(n, 0)) }
