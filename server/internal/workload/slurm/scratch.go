package slurm

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// The bounds of a job's default disk, in MiB.
const minScratch, maxScratch = 300, 10 << 10

// diskPerCPU returns the least disk that a node of a pool has for each CPU, in MiB.
func diskPerCPU(view *state.View, pool string) uint64 {
	least := uint64(maxMiB)
	for n := range view.Nodes("") {
		if poolOf(n) != pool {
			continue
		}
		if cpus := uint64(describeNode(n).GetCpus()); cpus > 0 {
			least = min(least, n.GetHardware().GetDiskMib()/cpus)
		}
	}
	return least
}

// defaultScratch returns the disk of a job without --tmp: half of its CPUs' share of a node and of the quota, so that
// jobs run out of CPUs first.
func defaultScratch(cpus uint32, perCPU uint64, quota *berthv1.Quota) uint64 {
	if quota.GetDiskMib() > 0 {
		perCPU = min(perCPU, quota.GetDiskMib()*1000/max(quota.GetCpuMilli(), 1000))
	}
	return min(max(perCPU*uint64(cpus)/2, minScratch), maxScratch)
}
