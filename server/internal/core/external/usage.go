package external

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/scheduler/topology"
)

// Usage returns a node and its free resources. A node with an invalid inventory has none.
func Usage(node *berthv1.Node, held []*berthv1.Alloc) *berthv1.NodeUsage {
	out := &berthv1.NodeUsage{Node: node}
	hardware, err := scheduler.MachineOf(node)
	if err != nil {
		return out
	}
	u := topology.NewUsage(hardware)
	exclusive := make([]topology.CPUSet, len(hardware.Cells))
	for _, a := range held {
		grant, err := scheduler.GrantOf(a.GetAssignment())
		if err != nil {
			continue // rejected by the FSM
		}
		u.Force(&grant)
		for i := range grant.Cells {
			if cell := hardware.CellIndex(grant.Cells[i].Cell); cell >= 0 {
				exclusive[cell].AddAll(grant.Cells[i].CPUs)
			}
		}
		for _, r := range grant.AllPorts() {
			for p := uint32(r.First); p <= uint32(r.Last); p++ {
				out.Ports = append(out.Ports, p)
			}
		}
	}
	slices.Sort(out.Ports)
	out.Ports = slices.Compact(out.Ports)
	if u.Stray() || u.Whole() {
		return out // nothing is free
	}
	out.DiskMib = u.FreeDisk()
	for i := range hardware.Cells {
		out.Cells = append(out.Cells, cellFree(u, i, exclusive[i]))
	}
	for i := range hardware.Devices {
		if free := u.FreeDevice(i); free > 0 {
			out.Devices = append(out.Devices, &berthv1.DeviceFree{Id: hardware.Devices[i].ID, ShareMilli: free})
		}
	}
	return out
}

func cellFree(u *topology.Usage, i int, exclusive topology.CPUSet) *berthv1.CellFree {
	cell := &u.Machine().Cells[i]
	free := &berthv1.CellFree{Cell: cell.ID, Cpus: cell.Schedulable.Minus(exclusive).String(), CpuMilli: u.FreeMilli(i), MemoryMib: u.FreeMemory(i)}
	for size := range cell.Hugepages {
		if n := u.FreeHugepages(i, size); n > 0 {
			free.Hugepages = append(free.Hugepages, &berthv1.Hugepages{SizeKib: cell.Hugepages[size].SizeKiB, Count: n})
		}
	}
	return free
}
