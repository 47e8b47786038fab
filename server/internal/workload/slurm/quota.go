package slurm

import (
	"fmt"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hardQuota returns the quota of a namespace that cannot borrow, or nil.
func hardQuota(ns *berthv1.Namespace) *berthv1.Quota {
	if ns.GetBorrow() {
		return nil
	}
	return ns.EffectiveQuota()
}

// limitDefaultMemory lowers the memory of a sized job to the quota, unless the request stated it.
func limitDefaultMemory(sized, asked *berthv1.SlurmOptions, quota *berthv1.Quota) {
	if asked.MemoryMib == nil && asked.GetMemoryPerCpuMib()+asked.GetMemoryPerGpuMib() == 0 && quota.GetMemoryMib() > 0 {
		sized.MemoryMib = new(max(1, min(sized.GetMemoryMib(), quota.GetMemoryMib()/uint64(sized.GetNodes()))))
	}
}

// overQuota returns Slurm's reason and a description if a sized job alone exceeds a quota.
func overQuota(o *berthv1.SlurmOptions, cpusPerNode uint32, quota *berthv1.Quota) (reason, excess string) {
	for _, r := range []struct {
		reason, unit       string
		each, scale, limit uint64
	}{
		{"AssocGrpGRES", "GPUs", uint64(slurm.GPUsPerNode(o)), 1000, quota.GetDevicesMilli()["gpu"]},
		{"AssocGrpCpuLimit", "CPUs", uint64(cpusPerNode), 1000, quota.GetCpuMilli()},
		{"AssocGrpMemLimit", "MiB of memory", o.GetMemoryMib(), 1, quota.GetMemoryMib()},
		{"AssociationResourceLimit", "MiB of disk", o.GetTmpMib(), 1, quota.GetDiskMib()},
		{"AssocGrpNodeLimit", "allocations", 1, 1, quota.GetAllocs()},
	} {
		if total := r.each * uint64(o.GetNodes()); r.limit > 0 && total*r.scale > r.limit {
			return r.reason, fmt.Sprintf("the job needs %d %s, and the account's quota is %d", total, r.unit, r.limit/r.scale)
		}
	}
	return "", ""
}

// explainQuota replaces the reason of a job that waits because it exceeds a quota.
func explainQuota(status *berthv1.SlurmJobStatus, quota *berthv1.Quota) {
	for _, r := range status.GetRecords() {
		if !waitsForResources(r) {
			continue
		}
		if reason, _ := overQuota(status.GetOptions(), status.GetCpusPerNode(), quota); reason != "" {
			r.Reason = reason
		}
	}
}
