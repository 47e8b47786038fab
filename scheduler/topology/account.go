package topology

import (
	"math"
	"math/bits"
	"strconv"
)

// Add accounts for g if all of it fits, and otherwise changes nothing. The error is a *Shortfall
// that names the first missing resource.
func (u *Usage) Add(g *Grant) error {
	if s := u.add(g); s != nil {
		return s
	}
	return nil
}

func (u *Usage) add(g *Grant) *Shortfall {
	if s := u.checkOpen(g); s != nil {
		return s
	}
	if free := u.FreeDisk(); g.DiskMiB > free {
		return &Shortfall{Resource: Disk, Cell: NodeWide, Wanted: g.DiskMiB, Free: free}
	}
	if g.SwapMiB > 0 && g.SwapMiB > u.FreeSwap() {
		return &Shortfall{Resource: Swap, Cell: NodeWide, Wanted: g.SwapMiB, Free: u.FreeSwap()}
	}
	if g.BestEffort.Any() {
		if s := u.bestEffortShortfall(g.BestEffort); s != nil {
			return s
		}
	}
	for _, c := range g.Volumes {
		if !u.VolumeFree(c) {
			return &Shortfall{Resource: Volume, Cell: NodeWide, What: c.Name, Wanted: 1}
		}
	}
	for i := range g.Cells {
		if s := u.addCell(&g.Cells[i]); s != nil {
			u.release(g, i, 0, 0)
			return s
		}
	}
	if s := u.addDevicesAndPorts(g); s != nil {
		return s
	}
	u.diskMiB += g.DiskMiB
	u.count(g)
	return nil
}

// addDevicesAndPorts adds the devices and ports. If that fails, it also reverts the cells, which were added
// before.
func (u *Usage) addDevicesAndPorts(g *Grant) *Shortfall {
	for i := range g.Devices {
		if s := u.addDevice(&g.Devices[i]); s != nil {
			u.release(g, len(g.Cells), i, 0)
			return s
		}
	}
	for i, p := range g.Ports {
		if !u.PortFree(p) {
			u.release(g, len(g.Cells), len(g.Devices), i)
			return &Shortfall{Resource: Port, Cell: NodeWide, What: strconv.Itoa(int(p)), Wanted: 1}
		}
		u.ports.Add(p)
	}
	if s := u.addRanges(g.PortRanges); s != nil {
		u.release(g, len(g.Cells), len(g.Devices), len(g.Ports))
		return s
	}
	return nil
}

func (u *Usage) count(g *Grant) {
	if g.BestEffort.Any() {
		u.ensureExtra().bestEffort.add(g.BestEffort)
	} else {
		u.grants++
	}
	if len(g.Volumes) > 0 {
		u.ensureExtra().claims = append(u.ensureExtra().claims, g.Volumes...)
	}
	if g.SwapMiB > 0 {
		u.ensureExtra().swapMiB += g.SwapMiB
	}
	if g.WholeNode {
		u.whole++
	}
}

// checkOpen returns a Shortfall if the node cannot accept g regardless of its free capacity, and
// nil otherwise.
func (u *Usage) checkOpen(g *Grant) *Shortfall {
	switch {
	case u.stray > 0:
		return &Shortfall{Resource: CellGone, Cell: NodeWide,
			What: "of an existing grant is no longer on the node, so further capacity"}
	case u.whole > 0:
		return &Shortfall{Resource: Node, Cell: NodeWide, Wanted: 1, What: "(allocated as a whole)"}
	case g.WholeNode && u.grants > 0:
		return &Shortfall{Resource: Node, Cell: NodeWide, Wanted: 1, What: "(requested as a whole)"}
	}
	return nil
}

func (u *Usage) addCell(g *CellGrant) *Shortfall {
	i := u.machine.CellIndex(g.Cell)
	if i < 0 {
		return &Shortfall{Resource: CellGone, Cell: int(g.Cell)}
	}
	cell, c, before := &u.machine.Cells[i], &u.cells[i], u.Summary(i)
	threads := 0
	for w, bitmap := range g.CPUs.words {
		if bitmap != 0 && bitmap&^(cell.Schedulable.word(w)&u.freeWord(w)) != 0 {
			return u.missingCPU(i, g)
		}
		threads += bits.OnesCount64(bitmap)
	}
	wanted := uint64(threads)*1000 + uint64(g.CPUMilli)
	if wanted > before.Milli || g.MemoryMiB > before.Memory {
		return g.shortfall(before, wanted)
	}
	if len(g.Hugepages) > 0 {
		if s := u.addHugepages(i, g); s != nil {
			return s
		}
	}
	if threads > 0 {
		u.takeCPUs(i, &g.CPUs)
	}
	c.milli -= int64(wanted)
	c.memory -= int64(g.MemoryMiB)
	u.updateSum(i, before)
	return nil
}

// shortfall returns the shortfall of CPU or memory in a cell.
func (c *CellGrant) shortfall(free Summary, milli uint64) *Shortfall {
	if milli > free.Milli {
		return &Shortfall{Resource: CPU, Cell: int(c.Cell), Wanted: milli, Free: free.Milli}
	}
	return &Shortfall{Resource: Memory, Cell: int(c.Cell), Wanted: c.MemoryMiB, Free: free.Memory}
}

func (u *Usage) addHugepages(i int, g *CellGrant) *Shortfall {
	for k, h := range g.Hugepages {
		free, size := uint64(0), u.machine.Cells[i].HugepageIndex(h.SizeKiB)
		if size >= 0 {
			free = u.FreeHugepages(i, size)
		}
		if h.Count > free {
			u.releaseHugepages(i, g.Hugepages[:k])
			return &Shortfall{Resource: HugePages, Cell: int(g.Cell), Wanted: h.Count, Free: free,
				What: "of " + strconv.FormatUint(h.SizeKiB, 10) + " KiB"}
		}
		u.takeHugepages(i, g.Hugepages[k:k+1])
	}
	return nil
}

func (u *Usage) freeWord(w int) uint64 {
	if w < u.machine.layout.cpuWords {
		return u.words[w]
	}
	return 0
}

// missingCPU names the first exclusive thread that cannot be granted.
func (u *Usage) missingCPU(i int, g *CellGrant) *Shortfall {
	cell := &u.machine.Cells[i]
	for cpu := range g.CPUs.All() {
		s := &Shortfall{Resource: Cores, Cell: int(g.Cell), What: "(CPU " + strconv.Itoa(cpu) + ")"}
		if !cell.Schedulable.Contains(cpu) {
			return s
		}
		if u.freeWord(cpu>>6)&(1<<(cpu&63)) == 0 {
			s.Wanted = 1
			return s
		}
	}
	return nil
}

// takeHugepages counts pages as granted. It ignores sizes that the cell does not have.
func (u *Usage) takeHugepages(cell int, pages []Hugepages) {
	for _, h := range pages {
		if size := u.machine.Cells[cell].HugepageIndex(h.SizeKiB); size >= 0 {
			u.words[u.machine.layout.cells[cell].pages+size] += h.Count
			u.cells[cell].extras += h.Count
			u.countPages(cell)
		}
	}
}

// countPages recomputes a cell's total of free hugepages.
func (u *Usage) countPages(cell int) {
	mib := uint64(0)
	for size, h := range u.machine.Cells[cell].Hugepages {
		mib += u.FreeHugepages(cell, size) * h.SizeKiB / 1024
	}
	mib = min(mib, math.MaxUint32)
	u.pages += mib - uint64(u.cells[cell].pages)
	u.cells[cell].pages = uint32(mib)
}

func (u *Usage) releaseHugepages(cell int, pages []Hugepages) {
	for _, h := range pages {
		if size := u.machine.Cells[cell].HugepageIndex(h.SizeKiB); size >= 0 {
			used := &u.words[u.machine.layout.cells[cell].pages+size]
			*used = remaining(*used, h.Count)
			u.cells[cell].extras = remaining(u.cells[cell].extras, h.Count)
			u.countPages(cell)
		}
	}
}

func (u *Usage) addDevice(g *DeviceGrant) *Shortfall {
	i := u.machine.deviceOf(g)
	if i < 0 {
		return &Shortfall{Resource: DeviceID, Cell: NodeWide, What: g.ID}
	}
	d := &u.machine.Devices[i]
	free := u.FreeDevice(i)
	if g.ShareMilli == 0 || g.ShareMilli > free || (g.ShareMilli != WholeDevice && !d.Shareable) {
		return &Shortfall{Resource: d.Kind, Cell: NodeWide, What: g.ID, Wanted: uint64(g.ShareMilli), Free: uint64(free)}
	}
	u.takeDevice(i, g.ShareMilli)
	return nil
}

// takeDevice counts a share of a device as granted.
func (u *Usage) takeDevice(i int, share uint32) {
	d := &u.machine.Devices[i]
	if u.devices[i] == 0 && d.Healthy && share > 0 {
		u.devices[u.machine.classOf(d.kind, d.Cell)]--
	}
	u.devices[i] = uint16(min(uint32(u.devices[i])+min(share, WholeDevice), 1<<16-1))
	if d.Cell >= 0 {
		u.cells[d.Cell].extras++
	}
}

func (u *Usage) releaseDevice(i int, share uint32) {
	d := &u.machine.Devices[i]
	before := u.devices[i]
	u.devices[i] = uint16(remaining(uint64(before), uint64(min(share, WholeDevice))))
	if before > 0 && u.devices[i] == 0 && d.Healthy {
		u.devices[u.machine.classOf(d.kind, d.Cell)]++
	}
	if d.Cell >= 0 {
		u.cells[d.Cell].extras = remaining(u.cells[d.Cell].extras, 1)
	}
}

// Force accounts for a grant without checking it, for example after a node's inventory has shrunk.
// An overcommitted resource has no free capacity until enough grants are released. Hugepage sizes
// and devices that no longer exist are ignored.
func (u *Usage) Force(g *Grant) {
	for k := range g.Cells {
		cg := &g.Cells[k]
		i := u.machine.CellIndex(cg.Cell)
		if i < 0 {
			u.stray++
			continue
		}
		c, before := &u.cells[i], u.Summary(i)
		if len(cg.CPUs.words) > 0 {
			u.forceCPUs(i, &cg.CPUs)
			c.milli -= 1000 * int64(cg.CPUs.Count())
		}
		c.milli -= int64(cg.CPUMilli) - int64(cg.credit)
		c.memory -= int64(cg.MemoryMiB)
		u.takeHugepages(i, cg.Hugepages)
		u.updateSum(i, before)
	}
	for k := range g.Devices {
		if i := u.machine.deviceOf(&g.Devices[k]); i >= 0 {
			u.takeDevice(i, g.Devices[k].ShareMilli)
		}
	}
	for _, p := range g.Ports {
		u.forcePort(p)
	}
	if len(g.PortRanges) > 0 {
		u.ensureExtra().ranges = append(u.ensureExtra().ranges, g.PortRanges...)
	}
	u.diskMiB += g.DiskMiB
	u.count(g)
}

// Remove reverts Add or Force of the same grant.
func (u *Usage) Remove(g *Grant) {
	u.release(g, len(g.Cells), len(g.Devices), len(g.Ports))
	if u.extra != nil {
		u.releaseVolumes(g.Volumes)
		u.releaseRanges(g.PortRanges)
		u.extra.swapMiB = remaining(u.extra.swapMiB, g.SwapMiB)
		u.extra.bestEffort.subtract(g.BestEffort)
	}
	u.diskMiB = remaining(u.diskMiB, g.DiskMiB)
	if !g.BestEffort.Any() {
		u.grants = uint32(remaining(uint64(u.grants), 1))
	}
	if g.WholeNode {
		u.whole = uint32(remaining(uint64(u.whole), 1))
	}
}

// release releases a prefix of each of g.Cells, g.Devices and g.Ports. The arguments are the
// lengths of the prefixes.
func (u *Usage) release(g *Grant, cells, devices, ports int) {
	for k := range g.Cells[:cells] {
		cg := &g.Cells[k]
		i := u.machine.CellIndex(cg.Cell)
		if i < 0 {
			u.stray = uint32(remaining(uint64(u.stray), 1))
			continue
		}
		c, layout, before := &u.cells[i], &u.machine.layout.cells[i], u.Summary(i)
		milli := int64(cg.CPUMilli) - int64(cg.credit)
		if len(cg.CPUs.words) > 0 {
			milli += 1000 * int64(u.releaseCPUs(i, &cg.CPUs))
		}
		c.milli, c.memory = min(c.milli+milli, layout.milli), min(c.memory+int64(cg.MemoryMiB), layout.memory)
		u.releaseHugepages(i, cg.Hugepages)
		u.updateSum(i, before)
	}
	for k := range g.Devices[:devices] {
		if i := u.machine.deviceOf(&g.Devices[k]); i >= 0 {
			u.releaseDevice(i, g.Devices[k].ShareMilli)
		}
	}
	for _, p := range g.Ports[:ports] {
		u.releasePort(p)
	}
}
