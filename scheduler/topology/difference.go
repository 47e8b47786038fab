package topology

import "slices"

// Difference returns the resources that the grants in need require in addition to the resources of
// the grants in have. If the result is kept free, all of need can be granted once all of have is
// released. Volume claims and WholeNode are copied from need unchanged. Pass the result to
// Usage.Force, not to Usage.Add.
func Difference(need, have []Grant) Grant {
	diff, covered := merge(need), merge(have)
	for i := range diff.Cells {
		c := &diff.Cells[i]
		if k := slices.IndexFunc(covered.Cells, func(o CellGrant) bool { return o.Cell == c.Cell }); k >= 0 {
			c.subtract(&covered.Cells[k])
		}
	}
	for i := range diff.Devices {
		d := &diff.Devices[i]
		if k := slices.IndexFunc(covered.Devices, func(o DeviceGrant) bool { return o.ID == d.ID }); k >= 0 {
			d.ShareMilli -= min(d.ShareMilli, covered.Devices[k].ShareMilli)
		}
	}
	diff.Devices = slices.DeleteFunc(diff.Devices, func(d DeviceGrant) bool { return d.ShareMilli == 0 })
	diff.Ports = slices.DeleteFunc(diff.Ports, func(p uint16) bool { return slices.Contains(covered.Ports, p) })
	diff.PortRanges = slices.DeleteFunc(diff.PortRanges, func(r PortRange) bool { return slices.Contains(covered.PortRanges, r) })
	diff.DiskMiB = remaining(diff.DiskMiB, covered.DiskMiB)
	diff.BestEffort.subtract(covered.BestEffort)
	return diff
}

// subtract removes the resources of o from c. Exclusive threads and shared CPU use the same
// capacity, so either kind in o can cover shared CPU in c.
func (c *CellGrant) subtract(o *CellGrant) {
	milli := remaining(c.totalMilli(), o.totalMilli())
	var cpus CPUSet
	for cpu := range c.CPUs.All() {
		if !o.CPUs.Contains(cpu) {
			cpus.Add(cpu)
		}
	}
	exclusive := 1000 * uint64(cpus.Count())
	c.CPUs, c.CPUMilli, c.credit = cpus, uint32(remaining(milli, exclusive)), uint32(remaining(exclusive, milli))
	c.MemoryMiB = remaining(c.MemoryMiB, o.MemoryMiB)
	for i := range c.Hugepages {
		h := &c.Hugepages[i]
		if k := slices.IndexFunc(o.Hugepages, func(p Hugepages) bool { return p.SizeKiB == h.SizeKiB }); k >= 0 {
			h.Count = remaining(h.Count, o.Hugepages[k].Count)
		}
	}
}

func (c *CellGrant) totalMilli() uint64 { return uint64(c.CPUMilli) + 1000*uint64(c.CPUs.Count()) }

// merge returns the sum of the grants, with one entry for each cell, page size and device.
func merge(grants []Grant) (sum Grant) {
	for i := range grants {
		g := &grants[i]
		for k := range g.Cells {
			at := slices.IndexFunc(sum.Cells, func(c CellGrant) bool { return c.Cell == g.Cells[k].Cell })
			if at < 0 {
				at, sum.Cells = len(sum.Cells), append(sum.Cells, CellGrant{Cell: g.Cells[k].Cell})
			}
			sum.Cells[at].add(&g.Cells[k])
		}
		for _, d := range g.Devices {
			if at := slices.IndexFunc(sum.Devices, func(o DeviceGrant) bool { return o.ID == d.ID }); at >= 0 {
				sum.Devices[at].ShareMilli += d.ShareMilli
			} else {
				sum.Devices = append(sum.Devices, d)
			}
		}
		sum.Ports, sum.Volumes = append(sum.Ports, g.Ports...), append(sum.Volumes, g.Volumes...)
		sum.PortRanges = append(sum.PortRanges, g.PortRanges...)
		sum.BestEffort.add(g.BestEffort)
		sum.DiskMiB, sum.WholeNode = sum.DiskMiB+g.DiskMiB, sum.WholeNode || g.WholeNode
	}
	return sum
}

func (c *CellGrant) add(o *CellGrant) {
	c.CPUs.AddAll(o.CPUs)
	c.CPUMilli += o.CPUMilli
	c.MemoryMiB += o.MemoryMiB
	for _, h := range o.Hugepages {
		if at := slices.IndexFunc(c.Hugepages, func(p Hugepages) bool { return p.SizeKiB == h.SizeKiB }); at >= 0 {
			c.Hugepages[at].Count += h.Count
		} else {
			c.Hugepages = append(c.Hugepages, h)
		}
	}
}
