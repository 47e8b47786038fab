// Package explain describes why instances do not fit: which resources each node lacks, which
// allocations hold them, and what would help. The scheduler supplies the results of its own checks.
package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/convert"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/units"
	"github.com/berthd/berth/scheduler/topology"
)

// Suffixes of the shortfall texts of static ports and volumes.
const (
	portInUse   = " is in use"
	portOfHost  = " is in use by a program on the host"
	volumeInUse = " is in use by another writer"
)

// onFabric precedes the number of a node's GPUs in the shortfall text of a VM that requests some of them.
const onFabric = "its GPUs share NVSwitches, so a VM must request 1 GPU or all "

// Resources returns the first resource check that a node fails, and all its shortfalls. The check
// is empty if every resource suffices in total. The request may then still violate its topology
// policy.
func Resources(u *topology.Usage, req *fit.Request) (Check, []*berthv1.Shortfall) {
	short := nodeShortfalls(u, req)
	if len(short) == 0 {
		short = closestCellShortfalls(u, req)
	}
	switch {
	case len(short) == 0:
		return Check{}, nil
	case onlyMisaligned(short):
		return Check{Name: Alignment, Detail: alignedKinds(req) + " are free, but not in the same cell"}, short
	}
	return Check{Name: short[0].GetResource(), Detail: summarize(short[0], u.Machine(), req)}, short
}

// onlyMisaligned reports whether the node has enough of every resource in total, and the cell that
// comes closest to fitting lacks only devices.
func onlyMisaligned(short []*berthv1.Shortfall) bool {
	return !slices.ContainsFunc(short, func(s *berthv1.Shortfall) bool {
		return s.GetCell() == topology.NodeWide || fit.AlignmentOf(s.GetResource()) == 0
	})
}

// alignedKinds lists the kinds of devices that must share a cell: "gpu and vf".
func alignedKinds(req *fit.Request) string {
	var kinds []string
	for i := range req.Total.Devices {
		if kind := req.Total.Devices[i].Kind; req.Align&fit.AlignmentOf(kind) != 0 && !slices.Contains(kinds, kind) {
			kinds = append(kinds, kind)
		}
	}
	if len(kinds) == 1 {
		return "cores and " + kinds[0]
	}
	return strings.Join(kinds, " and ")
}

// nodeShortfalls checks the resources that are counted per node: volumes, ports, disk and devices.
func nodeShortfalls(u *topology.Usage, req *fit.Request) (short []*berthv1.Shortfall) {
	for _, v := range req.Volumes {
		if claims := convert.AppendVolumeClaims(nil, v); len(claims) > 0 && !u.VolumeFree(claims[0]) {
			short = append(short, &berthv1.Shortfall{Resource: topology.Volume, Cell: topology.NodeWide, Wanted: 1, Text: v.Describe() + volumeInUse})
		}
	}
	for _, p := range req.Ports {
		switch {
		case p.Static == 0:
		case p.UsedByHost(u.Machine()):
			short = append(short, &berthv1.Shortfall{Resource: topology.Port, Cell: topology.NodeWide, Wanted: 1, Text: "port " + p.String() + portOfHost})
		case !u.RangeFree(p.Range):
			short = append(short, &berthv1.Shortfall{Resource: topology.Port, Cell: topology.NodeWide, Wanted: 1, Text: "port " + p.String() + portInUse,
				Port: p.ToGrant(p.Static, "")})
		}
	}
	offered := u.FreeBestEffort()
	short = appendShortfall(short, topology.BestEffortCPU, topology.NodeWide, req.BestEffort.Milli, offered.Milli, formatMeasure(units.CPU, "unused CPU"))
	short = appendShortfall(short, topology.BestEffortMemory, topology.NodeWide, req.BestEffort.MemoryMiB, offered.MemoryMiB, formatMeasure(bytesize.FormatExact, "unused memory"))
	short = appendShortfall(short, topology.Port, topology.NodeWide, req.DynamicPorts, req.FreeDynamicPorts(u), formatCount("dynamic port"))
	short = appendShortfall(short, topology.Disk, topology.NodeWide, req.DiskMiB, u.FreeDisk(), formatMeasure(bytesize.FormatExact, "disk"))
	for i := range req.Total.Devices {
		d, free := &req.Total.Devices[i], 0
		for _, n := range freeDevicesByCell(u, d) {
			free += n
		}
		if all := splitFabric(u.Machine(), d); all != "" && free < d.Count {
			short = append(short, &berthv1.Shortfall{Resource: d.Kind, Cell: topology.NodeWide, Wanted: uint64(d.Count), Text: onFabric + all})
			continue
		}
		short = appendShortfall(short, d.Kind, topology.NodeWide, d.Count, free, formatCount(d.Kind))
	}
	return short
}

// splitFabric returns the number of GPUs on a node's NVSwitches if a VM requests another number, or "".
func splitFabric(m *topology.Machine, d *fit.DeviceNeed) string {
	for i := range m.Devices {
		if dev := &m.Devices[i]; d.SplitsFabric(dev) {
			return dev.Attributes[topology.FabricGPUs]
		}
	}
	return ""
}

// freeDevicesByCell counts the available matching devices by cell index, or -1 for no cell.
func freeDevicesByCell(u *topology.Usage, d *fit.DeviceNeed) map[int]int {
	free := map[int]int{}
	for k := range u.Machine().Devices {
		if dev := &u.Machine().Devices[k]; d.Matches(dev) && d.Available(dev, u.FreeDevice(k)) {
			free[dev.Cell]++
		}
	}
	return free
}

// cellScopes returns one list of shortfalls per cell if the request needs a single cell. Otherwise
// it returns one list for all cells together.
func cellScopes(u *topology.Usage, req *fit.Request) (scopes [][]*berthv1.Shortfall) {
	cells := u.Machine().Cells
	if req.Policy != fit.SingleCell || len(cells) < 2 {
		return append(scopes, cellShortfalls(u, req, 0, len(cells), topology.NodeWide))
	}
	for i := range cells {
		scopes = append(scopes, append(cellShortfalls(u, req, i, i+1, int32(cells[i].ID)), deviceShortfalls(u, req, i)...))
	}
	return scopes
}

func closestCellShortfalls(u *topology.Usage, req *fit.Request) []*berthv1.Shortfall {
	return slices.MinFunc(cellScopes(u, req), func(a, b []*berthv1.Shortfall) int { return cmp.Compare(distance(a), distance(b)) })
}

// distance measures how far a node is from fitting. It sums the missing fraction of each resource.
func distance(short []*berthv1.Shortfall) (sum float64) {
	for _, s := range short {
		sum += float64(s.GetWanted()-min(s.GetFree(), s.GetWanted())) / float64(max(s.GetWanted(), 1))
	}
	return sum
}

// cellShortfalls checks CPU, memory and hugepages against the total of the cells with indexes in
// [first, end). cell is the cell ID to report in the shortfalls.
func cellShortfalls(u *topology.Usage, req *fit.Request, first, end int, cell int32) (short []*berthv1.Shortfall) {
	var milli, memory uint64
	var cores, threads int
	n := &req.Total
	wantedMilli := n.Milli + uint64(n.Threads)*1000
	for c := first; c < end; c++ {
		free := u.Summary(c)
		milli, memory = milli+free.Milli, memory+free.Memory
		usable := min(free.Cores, n.Cores)
		if taken, ok := u.CoreCost(c, usable); ok {
			wantedMilli += 1000 * uint64(taken)
		}
		cores, threads = cores+usable, threads+min(free.Threads, n.Threads)
	}
	short = appendShortfall(short, topology.Cores, cell, n.Cores, cores, formatCount("core"))
	short = appendShortfall(short, topology.Cores, cell, n.Threads, threads, formatCount("thread"))
	if len(short) == 0 {
		short = appendShortfall(short, topology.CPU, cell, wantedMilli, milli, formatMeasure(units.CPU, "CPU"))
	}
	short = appendShortfall(short, topology.Memory, cell, n.Memory, memory, formatMeasure(bytesize.FormatExact, "memory"))
	for _, h := range n.Hugepages {
		var free uint64
		for c := first; c < end; c++ {
			if size := u.Machine().Cells[c].HugepageIndex(h.SizeKiB); size >= 0 {
				free += u.FreeHugepages(c, size)
			}
		}
		short = appendShortfall(short, topology.HugePages, cell, h.Count, free, formatCount("hugepage"))
	}
	return short
}

// deviceShortfalls checks the aligned devices against one cell. Each shortfall also names the
// other cell with the most free matching devices, if there is one.
func deviceShortfalls(u *topology.Usage, req *fit.Request, cell int) (short []*berthv1.Shortfall) {
	cells := u.Machine().Cells
	for i := range req.Total.Devices {
		d := &req.Total.Devices[i]
		free := freeDevicesByCell(u, d)
		if req.Align&fit.AlignmentOf(d.Kind) == 0 || free[cell] >= d.Count {
			continue
		}
		short = appendShortfall(short, d.Kind, int32(cells[cell].ID), d.Count, free[cell], formatCount(d.Kind))
		maxFree, elsewhere := 0, ""
		for other := range cells {
			if other != cell && free[other] > maxFree {
				maxFree, elsewhere = free[other], fmt.Sprintf(" (%d free in cell %d)", free[other], cells[other].ID)
			}
		}
		short[len(short)-1].Text += elsewhere
	}
	return short
}

// appendShortfall appends a shortfall such as "cell 1: needs 4 more cores" if free is less than
// wanted.
func appendShortfall[N int | uint64](short []*berthv1.Shortfall, resource string, cell int32, wanted, free N, format func(uint64) string) []*berthv1.Shortfall {
	if free >= wanted {
		return short
	}
	text := "needs " + format(uint64(wanted-free))
	if cell != topology.NodeWide {
		text = fmt.Sprintf("cell %d: %s", cell, text)
	}
	return append(short, &berthv1.Shortfall{Resource: resource, Cell: cell, Wanted: uint64(wanted), Free: uint64(free), Text: text})
}

func formatCount(noun string) func(uint64) string {
	return func(n uint64) string { return units.Count(n, "more "+noun) }
}

func formatMeasure(unit func(uint64) string, noun string) func(uint64) string {
	return func(n uint64) string { return "another " + unit(n) + " of " + noun }
}

// summarize describes a shortfall without amounts, so that nodes can be grouped by the
// description.
func summarize(s *berthv1.Shortfall, m *topology.Machine, req *fit.Request) string {
	var milli, memory uint64
	for i := range m.Cells {
		milli, memory = milli+uint64(m.Cells[i].Threads)*1000, memory+m.Cells[i].MemoryMiB
	}
	switch resource := s.GetResource(); {
	case resource == topology.CPU && req.Total.Milli > milli:
		return "too little CPU, even when empty"
	case resource == topology.CPU:
		return "too little free CPU"
	case resource == topology.Memory && req.Total.Memory > memory:
		return "too little memory, even when empty"
	case resource == topology.Memory, resource == topology.Disk:
		return "too little free " + resource
	case resource == topology.BestEffortCPU:
		return "too little unused CPU"
	case resource == topology.BestEffortMemory:
		return "too little unused memory"
	case resource == topology.Cores, resource == topology.HugePages:
		return "too few free " + resource
	case resource == topology.Volume, strings.HasPrefix(s.GetText(), onFabric), strings.HasSuffix(s.GetText(), portInUse), strings.HasSuffix(s.GetText(), portOfHost):
		return s.GetText()
	case resource == topology.Port:
		return "too few free ports"
	}
	return "too few free " + matchingDevice(req, s.GetResource()) + "s"
}

// matchingDevice names the devices of a kind that the request accepts.
func matchingDevice(req *fit.Request, kind string) string {
	if slices.ContainsFunc(req.Total.Devices, func(d fit.DeviceNeed) bool { return d.Kind == kind && d.Share < topology.WholeDevice }) {
		return "matching shareable " + kind + " device"
	}
	return "matching " + kind + " device"
}
