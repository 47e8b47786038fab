package runner

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// sharedPool holds each cell's CPUs that have no exclusive grant. It is recomputed whenever exclusive
// grants change, and is never stored.
type sharedPool struct {
	cells map[uint32]topology.CPUSet
	all   topology.CPUSet
}

// newSharedPool subtracts reserved CPUs and exclusive grants from the node's CPUs.
func newSharedPool(hw *berthv1.Hardware, grants []*berthv1.Assignment) sharedPool {
	p := sharedPool{cells: map[uint32]topology.CPUSet{}}
	var taken topology.CPUSet
	for _, a := range grants {
		for _, t := range a.GetTasks() {
			for _, c := range t.GetCells() {
				if set, err := topology.ParseCPUSet(c.GetCpus()); err == nil {
					taken.AddAll(set)
				}
			}
		}
	}
	for _, cell := range hw.GetCells() {
		var cpus topology.CPUSet
		for _, core := range cell.GetCores() {
			if set, err := topology.ParseCPUSet(core); err == nil {
				cpus.AddAll(set)
			}
		}
		if reserved, err := topology.ParseCPUSet(cell.GetReservedCpus()); err == nil {
			cpus.RemoveAll(reserved)
		}
		cpus.RemoveAll(taken)
		p.cells[cell.GetId()] = cpus
		p.all.AddAll(cpus)
	}
	return p
}

// hasExclusiveCPUs reports whether a grant has exclusive CPUs.
func hasExclusiveCPUs(a *berthv1.Assignment) bool {
	for _, t := range a.GetTasks() {
		for _, c := range t.GetCells() {
			if c.GetCpus() != "" {
				return true
			}
		}
	}
	return false
}

// sharedFor returns the shared CPUs of a grant's cells, or of the whole node if those cells have
// none left.
func (p sharedPool) sharedFor(g *berthv1.TaskGrant) string {
	var cpus topology.CPUSet
	for _, c := range g.GetCells() {
		if c.GetCpus() != "" {
			return "" // the task has exclusive CPUs
		}
		cpus.AddAll(p.cells[c.GetCell()])
	}
	if cpus.Empty() {
		return p.all.String()
	}
	return cpus.String()
}
