// Package convert validates assignments and inventories, and converts them to the types of package
// topology.
package convert

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// Limits of an assignment, a request and an inventory.
const (
	MaxMilli  = topology.MaxCPU * 1000
	MaxMemory = 1 << 40 // MiB
	MaxPages  = 1 << 40
)

// Grant converts an assignment to a grant that shares no memory with it. An error names the
// invalid part.
func Grant(a *berthv1.Assignment) (topology.Grant, error) {
	var g topology.Grant
	err := GrantInto(&g, a)
	return g, err
}

// GrantInto is like Grant, but reuses g.
func GrantInto(g *topology.Grant, a *berthv1.Assignment) error {
	g.Reset()
	g.WholeNode = a.GetWholeNode()
	g.Volumes = AppendVolumeClaims(g.Volumes, a.GetVolumes()...)
	if g.DiskMiB = a.GetDiskMib(); g.DiskMiB > MaxMemory {
		return invalid("disk_mib", "%d MiB exceeds the limit", g.DiskMiB)
	}
	if g.SwapMiB = a.GetStandby().GetSwapMib(); g.SwapMiB > MaxMemory {
		return invalid("standby.swap_mib", "%d MiB exceeds the limit", g.SwapMiB)
	}
	if b := a.GetBestEffort(); b != nil {
		if g.BestEffort = (topology.BestEffort{Milli: uint64(b.GetCpuMilli()), MemoryMiB: b.GetMemoryMib()}); b.GetMemoryMib() > MaxMemory {
			return invalid("best_effort.memory_mib", "%d MiB exceeds the limit", b.GetMemoryMib())
		}
	}
	for _, task := range a.GetTasks() {
		for _, c := range task.GetCells() {
			if err := cellInto(g, c); err != nil {
				return fmt.Errorf("task %q: NUMA cell %d: %w", task.GetTask(), c.GetCell(), err)
			}
		}
		for _, d := range task.GetDevices() {
			if d.GetShareMilli() == 0 || d.GetShareMilli() > topology.WholeDevice {
				return invalid("devices", "task %q: device %q: share %d is not between 1 and %d",
					task.GetTask(), d.GetId(), d.GetShareMilli(), topology.WholeDevice)
			}
			g.Devices = append(g.Devices, topology.DeviceGrant{ID: d.GetId(), ShareMilli: d.GetShareMilli()})
		}
	}
	if len(a.GetAttachments()) > 0 {
		return nil // the ports are on a tenant network
	}
	for _, p := range a.GetPorts() {
		if p.GetPort() == 0 || uint64(p.GetPort())+uint64(max(p.GetCount(), 1))-1 > 65535 {
			return invalid("ports", "port %q: invalid port number %d", p.GetName(), p.GetPort())
		}
		g.AddPorts(topology.PortRange(p.Range()))
	}
	return nil
}

func cellInto(g *topology.Grant, c *berthv1.CellGrant) error {
	cell := g.NextCell(c.GetCell())
	if c.GetCpus() != "" {
		if err := cell.CPUs.Parse(c.GetCpus()); err != nil {
			return problem.New(problem.Invalid, "cpus", "%w", err)
		}
	}
	if c.GetCpuMilli() > MaxMilli || c.GetMemoryMib() > MaxMemory {
		return invalid("cells", "%d millicores or %d MiB exceeds the limit", c.GetCpuMilli(), c.GetMemoryMib())
	}
	cell.CPUMilli, cell.MemoryMiB = c.GetCpuMilli(), c.GetMemoryMib()
	for _, h := range c.GetHugepages() {
		if h.GetCount() > MaxPages {
			return invalid("hugepages", "%d pages exceed the limit", h.GetCount())
		}
		cell.Hugepages = append(cell.Hugepages, topology.Hugepages{SizeKiB: h.GetSizeKib(), Count: h.GetCount()})
	}
	return nil
}

// Machine converts a node's inventory. An error names the invalid part.
func Machine(n *berthv1.Node) (*topology.Machine, error) {
	hw := n.GetHardware()
	m := topology.Machine{DiskMiB: hw.GetDiskMib() - min(hw.GetDiskMib(), n.GetVolumeMib()), SwapMiB: hw.GetSwapMib(), BareMetal: n.IsMachine()}
	if n.GetMinPort() > 65535 || n.GetMaxPort() > 65535 || m.DiskMiB > MaxMemory {
		return nil, invalid("node "+n.GetName(), "port range %d-%d or disk size %d MiB is out of range", n.GetMinPort(), n.GetMaxPort(), m.DiskMiB)
	}
	m.MinPort, m.MaxPort = uint16(n.GetMinPort()), uint16(n.GetMaxPort())
	for _, p := range n.GetReservedPorts() {
		if p <= 65535 {
			m.Reserved.Add(uint16(p))
		}
	}
	for _, p := range n.GetHostPorts() {
		m.HostPorts = append(m.HostPorts, topology.PortRange(p.Range()))
	}
	cells := slices.SortedFunc(slices.Values(hw.GetCells()), func(a, b *berthv1.Cell) int { return cmp.Compare(a.GetId(), b.GetId()) })
	for _, c := range cells {
		cell, err := cellOf(c)
		if err != nil {
			return nil, invalid("node "+n.GetName(), "NUMA cell %d: %w", c.GetId(), err)
		}
		m.Cells = append(m.Cells, cell)
	}
	for _, d := range hw.GetDevices() {
		m.Devices = append(m.Devices, deviceOf(d, cells))
	}
	machine, err := topology.NewMachine(m)
	if err != nil {
		return nil, invalid("node "+n.GetName(), "hardware: %w", err)
	}
	return machine, nil
}

func cellOf(c *berthv1.Cell) (topology.Cell, error) {
	cell := topology.Cell{ID: c.GetId(), Socket: c.GetSocket(), Distances: c.GetDistances()}
	if c.GetMemoryMib() > MaxMemory {
		return cell, fmt.Errorf("%d MiB of memory exceeds the limit", c.GetMemoryMib())
	}
	if c.GetMemoryMib() > c.GetReservedMemoryMib() {
		cell.MemoryMiB = c.GetMemoryMib() - c.GetReservedMemoryMib()
	}
	var err error
	if cell.ReservedCPUs, err = topology.ParseCPUSet(c.GetReservedCpus()); err != nil {
		return cell, fmt.Errorf("reserved_cpus: %w", err)
	}
	for _, list := range c.GetCores() {
		threads, err := topology.ParseCPUSet(list)
		if err != nil {
			return cell, fmt.Errorf("cores: %w", err)
		}
		if !threads.Empty() { // empty if all its threads are offline
			cell.Cores = append(cell.Cores, topology.Core{Threads: threads})
		}
	}
	slices.SortFunc(cell.Cores, func(a, b topology.Core) int { return cmp.Compare(a.Threads.First(), b.Threads.First()) })
	for _, h := range c.GetHugepages() {
		if h.GetCount() > MaxPages {
			return cell, fmt.Errorf("%d hugepages exceed the limit", h.GetCount())
		}
		cell.Hugepages = append(cell.Hugepages, topology.Hugepages{SizeKiB: h.GetSizeKib(), Count: h.GetCount()})
	}
	slices.SortFunc(cell.Hugepages, func(a, b topology.Hugepages) int { return cmp.Compare(a.SizeKiB, b.SizeKiB) })
	return cell, nil
}

// deviceOf converts a device, and replaces its cell ID with an index in cells. The index is -1 if
// the cell is unknown, unless the node has only one cell.
func deviceOf(d *berthv1.Device, cells []*berthv1.Cell) topology.Device {
	cell := slices.IndexFunc(cells, func(c *berthv1.Cell) bool { return int64(c.GetId()) == int64(d.GetCell()) })
	if len(cells) == 1 {
		cell = 0
	}
	out := topology.Device{
		ID: d.GetId(), Kind: d.GetKind(), Model: d.GetModel(), Vendor: d.GetVendor(),
		Cell: cell, PCIRoot: d.GetPciRoot(), MemoryMiB: d.GetMemoryMib(), Healthy: d.GetHealthy(),
		Attributes: d.GetAttributes(), GPUMilli: d.GetGpuMilli(),
		Shareable: d.GetShareableMilli() > 0 && d.GetShareableMilli() < topology.WholeDevice,
	}
	for _, l := range d.GetLinks() {
		out.Links = append(out.Links, topology.Link{Peer: l.GetPeer(), Type: l.GetType(), Lanes: l.GetLanes()})
	}
	return out
}

func invalid(field, format string, args ...any) error {
	return problem.New(problem.Invalid, field, format, args...)
}

// AppendVolumeClaims appends a claim for each grant with write access. Read-only grants never
// conflict, so they need no claim.
func AppendVolumeClaims(claims []topology.VolumeClaim, grants ...*berthv1.VolumeGrant) []topology.VolumeClaim {
	for _, v := range grants {
		if v.GetAccess() != berthv1.AccessReadOnly {
			claims = append(claims, topology.VolumeClaim{Namespace: v.GetNamespace(), Name: v.GetName(), Exclusive: v.GetAccess() != berthv1.AccessShared})
		}
	}
	return claims
}
