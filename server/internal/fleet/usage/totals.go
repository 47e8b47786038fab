package usage

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// CapacityOf returns the total resources that a node can grant.
func CapacityOf(hw *berthv1.Hardware) *berthv1.ResourceTotals {
	t := &berthv1.ResourceTotals{}
	for _, cell := range hw.GetCells() {
		var threads topology.CPUSet
		for _, core := range cell.GetCores() {
			threads.AddAll(parseCPUs(core))
		}
		t.CpuMilli += 1000 * uint64(threads.Minus(parseCPUs(cell.GetReservedCpus())).Count())
		t.MemoryMib += cell.GetMemoryMib() - min(cell.GetMemoryMib(), cell.GetReservedMemoryMib()) + hugepagesMiB(cell.GetHugepages())
	}
	for _, d := range hw.GetDevices() {
		addDevice(t, d.GetKind(), 1000)
	}
	return t
}

// TotalsOf returns the total resources that an allocation was granted.
func TotalsOf(a *berthv1.Assignment) *berthv1.ResourceTotals {
	t := &berthv1.ResourceTotals{}
	for _, task := range a.GetTasks() {
		for _, cell := range task.GetCells() {
			t.CpuMilli += uint64(cell.GetCpuMilli()) + 1000*uint64(parseCPUs(cell.GetCpus()).Count())
			t.MemoryMib += cell.GetMemoryMib() + hugepagesMiB(cell.GetHugepages())
		}
		for _, d := range task.GetDevices() {
			addDevice(t, d.GetKind(), uint64(d.GetShareMilli()))
		}
	}
	return t
}

// parseCPUs parses a CPU list. It returns an empty set for an invalid list, from which the
// scheduler grants nothing either.
func parseCPUs(list string) topology.CPUSet {
	set, _ := topology.ParseCPUSet(list)
	return set
}

func hugepagesMiB(pages []*berthv1.Hugepages) (mib uint64) {
	for _, p := range pages {
		mib += p.GetSizeKib() * p.GetCount() >> 10
	}
	return mib
}

func addDevice(t *berthv1.ResourceTotals, kind string, milli uint64) {
	switch kind {
	case "gpu", "mig":
		t.GpuMilli += milli
	case "vf":
		t.VfMilli += milli
	}
}

func add(to, t *berthv1.ResourceTotals) {
	to.CpuMilli += t.GetCpuMilli()
	to.MemoryMib += t.GetMemoryMib()
	to.GpuMilli += t.GetGpuMilli()
	to.VfMilli += t.GetVfMilli()
}
