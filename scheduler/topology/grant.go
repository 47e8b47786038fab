package topology

// Grant is the set of resources that one allocation holds on its node. The same value is passed to
// Usage.Add and later to Usage.Remove. A cell may appear once for each task.
type Grant struct {
	Cells   []CellGrant
	Devices []DeviceGrant
	Ports   []uint16
	Volumes []VolumeClaim
	DiskMiB uint64
	// WholeNode excludes all other grants on the node.
	WholeNode bool
	// PortRanges holds the ports that are not plain. See AddPorts.
	PortRanges []PortRange
	// SwapMiB is the swap space that a standby instance is paged out to.
	SwapMiB uint64
	// BestEffort is set instead of Cells for best-effort work.
	BestEffort BestEffort
}

// CellGrant is the part of a grant in one cell.
type CellGrant struct {
	// Cell is the kernel's ID of the cell.
	Cell uint32
	// CPUs are the threads that are granted exclusively.
	CPUs CPUSet
	// CPUMilli is shared CPU in millicores.
	CPUMilli  uint32
	MemoryMiB uint64
	Hugepages []Hugepages

	// credit is the number of millicores that Force and Remove deduct from the cost of CPUs.
	// Difference sets it if specific threads must stay free while other grants still account for
	// their millicores.
	credit uint32
}

// DeviceGrant is one device, or a share of it.
type DeviceGrant struct {
	ID string
	// ShareMilli is in thousandths, up to WholeDevice.
	ShareMilli uint32

	index int32 // a hint for the device's index, verified before use
}

// Device returns a grant of the device with index i.
func (m *Machine) Device(i int, shareMilli uint32) DeviceGrant {
	return DeviceGrant{ID: m.Devices[i].ID, ShareMilli: shareMilli, index: int32(i)}
}

// Reset empties the grant and keeps its memory.
func (g *Grant) Reset() {
	g.Volumes, g.PortRanges, g.SwapMiB, g.BestEffort = g.Volumes[:0], g.PortRanges[:0], 0, BestEffort{}
	g.Cells, g.Devices, g.Ports, g.DiskMiB, g.WholeNode = g.Cells[:0], g.Devices[:0], g.Ports[:0], 0, false
}

// NextCell appends an empty cell grant, reusing memory from before Reset.
func (g *Grant) NextCell(id uint32) *CellGrant {
	n := len(g.Cells)
	if n < cap(g.Cells) {
		g.Cells = g.Cells[:n+1]
	} else {
		g.Cells = append(g.Cells, CellGrant{})
	}
	c := &g.Cells[n]
	c.CPUs.Clear()
	c.Cell, c.CPUMilli, c.credit, c.MemoryMiB, c.Hugepages = id, 0, 0, 0, c.Hugepages[:0]
	return c
}

// Clone returns a copy that shares no memory with g.
func (g *Grant) Clone() Grant {
	c := Grant{
		Cells:   append([]CellGrant(nil), g.Cells...),
		Devices: append([]DeviceGrant(nil), g.Devices...),
		Ports:   append([]uint16(nil), g.Ports...),
		Volumes: append([]VolumeClaim(nil), g.Volumes...),
		DiskMiB: g.DiskMiB, SwapMiB: g.SwapMiB, BestEffort: g.BestEffort, WholeNode: g.WholeNode,
		PortRanges: append([]PortRange(nil), g.PortRanges...),
	}
	for i := range c.Cells {
		c.Cells[i].CPUs = c.Cells[i].CPUs.Clone()
		c.Cells[i].Hugepages = append([]Hugepages(nil), c.Cells[i].Hugepages...)
	}
	return c
}
