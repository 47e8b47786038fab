package topology

import (
	"fmt"
	"slices"
)

// Limits of an inventory. NewMachine rejects inventories that exceed them.
const (
	MaxCells   = 64
	MaxDevices = 4096
	MaxKinds   = 64 // distinct kinds of devices
)

// WholeDevice is a whole device in thousandths.
const WholeDevice = 1000

// Machine is the hardware of a node. NewMachine creates it. It is immutable, so usages can share
// it.
type Machine struct {
	Cells   []Cell
	Devices []Device
	DiskMiB uint64
	// SwapMiB is the swap space for standby instances.
	SwapMiB uint64
	// BareMetal marks a node without an agent, which is granted only as a whole.
	BareMetal bool
	// MinPort and MaxPort are the inclusive range of dynamic ports. Both are 0 if there are none.
	MinPort, MaxPort uint16
	// Reserved ports are never granted.
	Reserved PortSet
	// HostPorts are in use by programs on the host. New dynamic ports avoid them. Usage.Add ignores
	// them, because they change without regard to grants.
	HostPorts []PortRange
	// Kinds lists the distinct kinds of devices. NewMachine sets it.
	Kinds []string
	// Sets lists the device sets to keep intact, with at most 256 linked sets per kind. NewMachine
	// sets it.
	Sets []Together
	// Mixed reports whether whole cores differ in their number of threads. NewMachine sets it.
	Mixed bool

	deviceByID map[string]int
	layout     layout
}

// Cell is one NUMA node. NewMachine sets Schedulable and the fields that follow it.
type Cell struct {
	// ID is the kernel's number for the cell. IDs may have gaps.
	ID     uint32
	Socket uint32
	// Cores is sorted by lowest thread, and may be empty.
	Cores []Core
	// ReservedCPUs are never granted.
	ReservedCPUs CPUSet
	// MemoryMiB excludes reserved memory and hugepages.
	MemoryMiB uint64
	// Hugepages has one entry per page size, in ascending order.
	Hugepages []Hugepages
	// Distances has the distance to each cell in Machine.Cells, or is empty if unknown.
	Distances []uint32

	// Schedulable is the set of threads that can be granted.
	Schedulable CPUSet
	// Threads is the size of Schedulable. Each thread provides 1000 millicores.
	Threads int
	// WholeCores is the number of cores without a reserved thread.
	WholeCores int
	// CoreThreads and MostCoreThreads are the numbers of threads in the smallest and the largest
	// whole core, or 0 if the cell has no whole core.
	CoreThreads, MostCoreThreads int
	// Mixed reports whether whole cores differ in their number of threads.
	Mixed bool
}

// Core is the online threads of one physical core.
type Core struct {
	Threads CPUSet
	// Count is the number of threads.
	Count int
	// Whole is set if no thread is reserved, so that the core can be granted as a whole.
	Whole bool

	cpus []uint16 // Threads as a list
}

// Hugepages is a number of pages of one size.
type Hugepages struct {
	SizeKiB uint64
	Count   uint64
}

// Device is a resource that is granted by ID.
type Device struct {
	ID, Kind, Model, Vendor string
	// Cell is an index in Machine.Cells, or -1 if unknown.
	Cell       int
	PCIRoot    string
	MemoryMiB  uint64
	Healthy    bool
	Attributes map[string]string
	// GPUMilli is the fraction of a GPU that quotas count for a MIG instance.
	GPUMilli uint32
	// Shareable is set if the device may be granted in thousandths.
	Shareable bool
	// Links lists the links to other devices of the node.
	Links []Link

	kind             int     // index in Machine.Kinds
	twin, strictTwin int32   // see Machine.Twin
	lanes            []uint8 // by the other device's index; may be shorter than Machine.Devices
}

// KindIndex returns the index of the device's kind in Machine.Kinds.
func (d *Device) KindIndex() int { return d.kind }

// NewMachine validates an inventory and derives what placement needs. It takes ownership of Cells
// and Devices.
func NewMachine(m Machine) (*Machine, error) {
	if len(m.Cells) > MaxCells {
		return nil, fmt.Errorf("%d cells exceed the limit of %d", len(m.Cells), MaxCells)
	}
	if len(m.Devices) > MaxDevices {
		return nil, fmt.Errorf("%d devices exceed the limit of %d", len(m.Devices), MaxDevices)
	}
	if m.MinPort > m.MaxPort {
		return nil, fmt.Errorf("dynamic port range %d-%d is reversed", m.MinPort, m.MaxPort)
	}
	var seen CPUSet
	for i := range m.Cells {
		if i > 0 && m.Cells[i].ID <= m.Cells[i-1].ID {
			return nil, fmt.Errorf("NUMA cell %d follows NUMA cell %d: cell IDs must be ascending", m.Cells[i].ID, m.Cells[i-1].ID)
		}
		if err := m.Cells[i].derive(&seen, len(m.Cells)); err != nil {
			return nil, fmt.Errorf("NUMA cell %d: %w", m.Cells[i].ID, err)
		}
	}
	m.Mixed = mixed(m.Cells)
	m.deviceByID = make(map[string]int, len(m.Devices))
	m.Kinds = nil
	for i, d := range m.Devices {
		if d.ID == "" || d.Kind == "" {
			return nil, fmt.Errorf("device %d has no ID or no kind", i)
		}
		if _, duplicate := m.deviceByID[d.ID]; duplicate {
			return nil, fmt.Errorf("duplicate device %q", d.ID)
		}
		if d.Cell >= len(m.Cells) || d.Cell < -1 {
			return nil, fmt.Errorf("device %q is in an unknown cell", d.ID)
		}
		m.deviceByID[d.ID] = i
		m.addKind(&m.Devices[i])
	}
	if len(m.Kinds) > MaxKinds {
		return nil, fmt.Errorf("%d kinds of devices exceed the limit of %d", len(m.Kinds), MaxKinds)
	}
	m.link()
	m.layout.derive(&m)
	return &m, nil
}

func (m *Machine) addKind(d *Device) {
	if d.kind = m.Kind(d.Kind); d.kind < 0 {
		d.kind = len(m.Kinds)
		m.Kinds = append(m.Kinds, d.Kind)
	}
}

// Kind returns the index of a kind of device in Kinds, or -1.
func (m *Machine) Kind(name string) int { return slices.Index(m.Kinds, name) }

func mixed(cells []Cell) bool {
	count := 0
	for i := range cells {
		for k := range cells[i].Cores {
			core := &cells[i].Cores[k]
			if core.Whole && count != 0 && core.Count != count {
				return true
			}
			if core.Whole {
				count = core.Count
			}
		}
	}
	return false
}

// derive validates the cell and sets its derived fields. seen holds the CPUs of all previous
// cores.
func (c *Cell) derive(seen *CPUSet, cells int) error {
	if len(c.Distances) != 0 && len(c.Distances) != cells {
		return fmt.Errorf("%d distances for %d cells", len(c.Distances), cells)
	}
	c.Schedulable, c.WholeCores, c.CoreThreads, c.MostCoreThreads, c.Mixed = CPUSet{}, 0, 0, 0, false
	for i := range c.Cores {
		core := &c.Cores[i]
		if core.Threads.Empty() {
			return fmt.Errorf("core %d has no thread", i)
		}
		if i > 0 && core.Threads.First() < c.Cores[i-1].Threads.First() {
			return fmt.Errorf("core %d is out of order", i)
		}
		if core.Threads.Overlaps(*seen) {
			return fmt.Errorf("duplicate CPU %d", core.Threads.Intersect(*seen).First())
		}
		seen.AddAll(core.Threads)
		core.Count = core.Threads.Count()
		core.Whole = !core.Threads.Overlaps(c.ReservedCPUs)
		if core.Whole {
			c.Mixed = c.Mixed || c.WholeCores > 0 && core.Count != c.CoreThreads
			if c.WholeCores == 0 || core.Count < c.CoreThreads {
				c.CoreThreads = core.Count
			}
			c.MostCoreThreads = max(c.MostCoreThreads, core.Count)
			c.WholeCores++
		}
		c.Schedulable.AddAll(core.Threads)
	}
	c.Schedulable.RemoveAll(c.ReservedCPUs)
	c.Threads = c.Schedulable.Count()
	for i := range c.Hugepages {
		if i > 0 && c.Hugepages[i].SizeKiB <= c.Hugepages[i-1].SizeKiB {
			return fmt.Errorf("hugepage sizes must be ascending")
		}
	}
	return nil
}

// CellIndex returns the index in Cells of the cell with the given ID, or -1.
func (m *Machine) CellIndex(id uint32) int {
	if int(id) < len(m.Cells) && m.Cells[id].ID == id {
		return int(id)
	}
	for i := range m.Cells {
		if m.Cells[i].ID == id {
			return i
		}
	}
	return -1
}

// DeviceIndex returns the index in Devices of the device with the given ID, or -1.
func (m *Machine) DeviceIndex(id string) int {
	if i, ok := m.deviceByID[id]; ok {
		return i
	}
	return -1
}

// deviceOf is like DeviceIndex for a grant's device, but tries the grant's index hint first.
func (m *Machine) deviceOf(g *DeviceGrant) int {
	if i := int(g.index); i < len(m.Devices) && m.Devices[i].ID == g.ID {
		return i
	}
	return m.DeviceIndex(g.ID)
}

// HugepageIndex returns the index of a page size in Hugepages, or -1.
func (c *Cell) HugepageIndex(sizeKiB uint64) int {
	for i := range c.Hugepages {
		if c.Hugepages[i].SizeKiB == sizeKiB {
			return i
		}
	}
	return -1
}

// Distance returns the ACPI SLIT distance between two cells, given by index. If the distance is
// unknown, it returns 10 within a cell and 20 between cells.
func (m *Machine) Distance(a, b int) uint32 {
	if d := m.Cells[a].Distances; b < len(d) {
		return d[b]
	}
	if a == b {
		return 10
	}
	return 20
}
