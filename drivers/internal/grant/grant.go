// Package grant translates a task's grant into cgroup limits for the built-in drivers.
package grant

import (
	"strconv"
	"strings"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
)

// Limits returns the limits of the task's cgroup. If cpuHard is set, a shared CPU request is also
// enforced as a quota.
func Limits(t *drivers.Task, cpuHard bool) cgroup.Limits {
	return AsBestEffort(OnStandby(Base(t, cpuHard), t.Standby), t.BestEffort)
}

// Base is like Limits, but ignores whether the task is on standby or best-effort.
func Base(t *drivers.Task, cpuHard bool) cgroup.Limits {
	r := t.Resources
	l := cgroup.Limits{
		CPUMilli: uint64(r.GetCpuMilli()), CPUHard: cpuHard, CPUs: t.SharedCPUs,
		PIDs: uint64(r.GetPids()), IOWeight: uint64(r.GetIoWeight()), Hugepages: map[uint64]uint64{},
		MemoryBytes: max(r.GetMemoryMib(), r.GetMemoryMaxMib()) << 20,
	}
	var exclusive, mems []string
	for _, cell := range t.Grant.GetCells() {
		if cell.GetCpus() != "" {
			exclusive = append(exclusive, cell.GetCpus())
		}
		if cell.GetMemoryMib() > 0 || len(cell.GetHugepages()) > 0 {
			mems = append(mems, strconv.Itoa(int(cell.GetCell())))
		}
		for _, h := range cell.GetHugepages() {
			l.Hugepages[h.GetSizeKib()] += h.GetCount() * h.GetSizeKib() << 10
		}
	}
	if len(exclusive) > 0 {
		l.CPUs = strings.Join(exclusive, ",")
		l.CPUHard = false
		if l.CPUMilli == 0 {
			l.CPUMilli = 1000 * uint64(max(r.GetCores(), 1))
		}
	}
	l.Mems = strings.Join(mems, ",")
	return l
}

// AsBestEffort returns the limits of a best-effort task, or l if b is nil.
func AsBestEffort(l cgroup.Limits, b *drivers.BestEffort) cgroup.Limits {
	if b != nil {
		l.Idle, l.ThrottleMilli, l.IOWeight = true, uint64(b.CPUMaxMilli), 1
	}
	return l
}
