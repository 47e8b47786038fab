package topology

// Usage is what is granted on one machine. Add refuses what is held already, so the sum
// of the grants never exceeds the machine; only Force, for a machine that shrank under
// its grants, can go beyond. Add, Remove and Force of a grant without ports allocate
// nothing. It is not safe for concurrent use.
type Usage struct {
	machine *Machine
	cells   []cellUsage
	words   []uint64 // see layout
	// devices has the thousandths granted, by the device's index, then how many whole
	// devices are free, by kind and cell.
	devices []uint16
	ports   PortSet
	diskMiB uint64
	grants  uint32 // how many there are
	whole   uint32 // how many of them hold the whole node
	// stray counts the cell grants on cells that the machine no longer has. Nobody
	// knows what they weigh on now, so nothing is added until they are gone.
	stray uint32
	sum   Summary    // of all cells
	pages uint64     // MiB of free hugepages in all cells
	rare  *rareUsage // nil until needed
}

// cellUsage is what is left of one cell, in numbers.
type cellUsage struct {
	memory  int64  // MiB free; below 0: more is granted than there is
	milli   int64  // free, likewise: an exclusive thread takes 1000
	things  uint64 // hugepages and parts of devices granted
	threads uint16 // free
	cores   uint16 // free and whole
	pages   uint32 // MiB of free hugepages of all sizes
}

// rareUsage holds what few nodes need, so that Usage stays small.
type rareUsage struct {
	cpus, ports []uint16 // held twice because of forced grants
	claims      []VolumeClaim
}

// NewUsage gives the usage of a machine on which nothing is granted.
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

// clear takes everything back.
func (u *Usage) clear() {
	m := u.machine
	u.ports.words, u.rare = u.ports.words[:0], nil
	u.diskMiB, u.grants, u.whole, u.stray = 0, 0, 0, 0
	copy(u.words, m.layout.initial)
	clear(u.devices)
	u.sum, u.pages = Summary{}, 0
	for i := range m.Cells {
		of := &m.layout.cells[i]
		u.cells[i] = cellUsage{memory: of.memory, milli: of.milli, threads: uint16(m.Cells[i].Threads), cores: uint16(m.Cells[i].WholeCores)}
		u.countPages(i)
		u.resum(i, Summary{})
	}
	for i := range m.Devices {
		if d := &m.Devices[i]; d.Healthy {
			u.devices[m.classOf(d.kind, d.Cell)]++
		}
	}
}

// Machine is what the usage is of.
func (u *Usage) Machine() *Machine { return u.machine }

// Summary is what is left of a cell, or of all of them, at a glance. It must not have more than
// four fields: the compiler keeps such a struct in registers, and copies a larger one through memory.
type Summary struct {
	// Milli of CPU and MiB of memory.
	Milli, Memory uint64
	// Threads that can be granted exclusively, and whole cores: exact, but where cores
	// of one cell differ in their threads, no fewer than there are.
	Threads, Cores int
}

// Summary sums a cell up, by its index. It has no branch that depends on what is left:
// that nobody can foretell.
func (u *Usage) Summary(i int) Summary {
	c, of := &u.cells[i], &u.machine.layout.cells[i]
	milli := atLeast0(c.milli)
	threads := uint64(uint32(milli) / 1000)
	return Summary{
		Milli: milli, Memory: atLeast0(c.memory),
		Threads: int(min(uint64(c.threads), threads)),
		Cores:   int(min(uint64(c.cores), threads*of.coreShare>>32)),
	}
}

// Freest is what part of the freest cell is free, in 2^-24: of its CPU or of its memory, whichever is
// scarcer there; all is the sum of that of all cells. A cell without memory goes by its CPU, one
// without CPUs takes nothing alone.
func (u *Usage) Freest() (part, all uint64) {
	for i := range u.cells {
		c, of := &u.cells[i], &u.machine.layout.cells[i]
		free := min(atLeast0(c.milli)*of.milliPart>>20, atLeast0(c.memory)*of.memoryPart>>20+of.memoryless)
		part, all = max(part, free), all+free
	}
	return part, all
}

// Sum is the sum of all cells' summaries. It is kept, for it is asked for whenever
// something was granted or given back, and that is about one cell of many as a rule.
func (u *Usage) Sum() Summary { return u.sum }

// resum takes into the sum that a cell, by its index, has changed since it had so much left.
func (u *Usage) resum(i int, was Summary) {
	now := u.Summary(i)
	u.sum.Milli += now.Milli - was.Milli
	u.sum.Memory += now.Memory - was.Memory
	u.sum.Threads += now.Threads - was.Threads
	u.sum.Cores += now.Cores - was.Cores
}

// CellUsed says that something is granted in a cell, by its index.
func (u *Usage) CellUsed(i int) bool {
	c, of := &u.cells[i], &u.machine.layout.cells[i]
	return c.memory != of.memory || c.milli != of.milli || c.things != 0
}

// Used says that something is granted on the node.
func (u *Usage) Used() bool { return u.grants > 0 }

// Whole says that one grant holds the whole node: nothing more fits.
func (u *Usage) Whole() bool { return u.whole > 0 }

// Stray says that grants weigh on cells that are no longer there: nothing more fits.
func (u *Usage) Stray() bool { return u.stray > 0 }

// FreeMilli is the CPU left in a cell, by its index.
func (u *Usage) FreeMilli(i int) uint64 { return atLeast0(u.cells[i].milli) }

// FreeMemory is the MiB left in a cell, by its index.
func (u *Usage) FreeMemory(i int) uint64 { return atLeast0(u.cells[i].memory) }

// FreeHugepages is the pages left of one size in a cell, by their indexes.
func (u *Usage) FreeHugepages(i, size int) uint64 {
	return left(u.machine.Cells[i].Hugepages[size].Count, u.words[u.machine.layout.cells[i].pages+size])
}

// FreeHugeMiB is the MiB left of hugepages of all sizes in a cell, by its index.
func (u *Usage) FreeHugeMiB(i int) uint32 { return u.cells[i].pages }

// SumHugeMiB is the sum of FreeHugeMiB over all cells.
func (u *Usage) SumHugeMiB() uint64 { return u.pages }

// FreeThreads is the set of a cell's threads that nobody holds exclusively, by the
// cell's index. It is a copy.
func (u *Usage) FreeThreads(i int) CPUSet {
	free := u.machine.Cells[i].Schedulable.Clone()
	for w := range free.words {
		free.words[w] &= u.words[w]
	}
	return free
}

// FreeDevice is the thousandths left of a device, by its index; 0 when it is unhealthy.
func (u *Usage) FreeDevice(i int) uint32 {
	if !u.machine.Devices[i].Healthy {
		return 0
	}
	return uint32(left(WholeDevice, uint64(u.devices[i])))
}

// FreeDevices is how many devices of a kind (see Machine.Kind) are wholly free in a
// cell; cell -1: of those whose cell is not known.
func (u *Usage) FreeDevices(kind, cell int) int {
	return int(u.devices[u.machine.classOf(kind, cell)])
}

// LargestShare is the most thousandths that are left of one device of a kind that can be
// shared, on the whole node.
func (u *Usage) LargestShare(kind int) (most uint32) {
	for i := range u.machine.Devices {
		if d := &u.machine.Devices[i]; d.kind == kind && d.Shareable {
			most = max(most, u.FreeDevice(i))
		}
	}
	return most
}

// FreeDisk is the MiB of disk left.
func (u *Usage) FreeDisk() uint64 { return left(u.machine.DiskMiB, u.diskMiB) }

// PortFree says whether a port can be granted.
func (u *Usage) PortFree(port uint16) bool {
	return port != 0 && !u.ports.Contains(port) && !u.machine.Reserved.Contains(port)
}

// NextPort is the lowest free port of the machine's dynamic range from first on; 0: none.
func (u *Usage) NextPort(first uint16) uint16 {
	if u.machine.MaxPort == 0 || first > u.machine.MaxPort {
		return 0
	}
	return u.ports.NextFree(&u.machine.Reserved, max(first, u.machine.MinPort), u.machine.MaxPort)
}

// left is what remains of a capacity; 0 when more is used than there is.
func left(capacity, used uint64) uint64 {
	return capacity - min(used, capacity)
}

func atLeast0(n int64) uint64 { return uint64(max(n, 0)) }
