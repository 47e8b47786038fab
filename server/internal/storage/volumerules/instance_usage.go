package volumerules

import (
	"cmp"
	"iter"
	"strconv"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A guest can overwrite all that a snapshot in its disks keeps, so those snapshots count in addition to the disks' sizes.

func handleMiB(v *berthv1.Volume, key string) uint64 {
	mib, _ := strconv.ParseUint(v.GetState().GetHandle()[key], 10, 64) // 0 until it has been measured
	return min(mib, maxDiskMiB)
}

// ownSnapshotMiB returns the space that the snapshots in an instance's VM disks keep in a pool, with those in progress.
func ownSnapshotMiB(v *berthv1.Volume, pool string) uint64 {
	mib := handleMiB(v, storagekind.SnapshotsHandle+pool)
	if pool == v.GetState().GetPool() {
		mib += v.GetState().GetCopyMib()
	}
	return mib
}

// sharedUsage iterates over the shared storages that hold an instance's VM disks, with the measured usage in each.
func sharedUsage(v *berthv1.Volume) iter.Seq2[string, uint64] {
	return func(yield func(string, uint64) bool) {
		seen := map[string]bool{}
		for _, d := range InstanceOf(v).GetShared() {
			if !seen[d.GetStorage()] && !yield(d.GetStorage(), handleMiB(v, storagekind.SharedHandle+d.GetStorage())) {
				return
			}
			seen[d.GetStorage()] = true
		}
	}
}

// sharedDiskMiB returns what an instance's VM disks on shared storage add to their job's charge in a pool, or in all if
// pool is "". That is their snapshots, or their whole usage once the job no longer counts them.
func sharedDiskMiB(s State, v *berthv1.Volume, pool string) (sum uint64) {
	if len(InstanceOf(v).GetShared()) == 0 || Doomed(v) {
		return 0
	}
	job := s.Job(v.GetNamespace(), InstanceOf(v).GetJob())
	withJob := InUse(s, v) && job != nil && !job.GetPurge() || countsWithJob(s, job, claimedDisk(v))
	for storage, mib := range sharedUsage(v) {
		if withJob {
			mib = ownSnapshotMiB(v, storage)
		}
		if pool == "" || pool == storage {
			sum += mib
		}
	}
	return sum
}

// claimedDisk is AsRetained, but without the link to the allocation that has released the volume.
func claimedDisk(v *berthv1.Volume) *berthv1.RetainedDisk {
	d := AsRetained(v)
	if InstanceOf(v).GetReleased() {
		d.Id, d.AllocId = "", ""
	}
	return d
}

// checkOwnSnapshot returns an error if the space that a change reserves for a snapshot in an instance's disks does not fit.
func checkOwnSnapshot(s State, stored, next *berthv1.Volume) error {
	before, after := stored.GetState().GetCopyMib(), next.GetState().GetCopyMib()
	more := after - min(after, before)
	return cmp.Or(checkQuota(s, next.GetNamespace(), more), checkShare(s, next.GetNamespace(), PoolNamed(s, next.GetState().GetPool()), more))
}

// CheckUnmeasuredSnapshot returns an error unless a VM whose own disks are in no volume may have a snapshot in them.
// Nothing measures ephemeral disks, so their snapshots could not count against a quota.
func CheckUnmeasuredSnapshot(s State, vm *VM) error {
	ns := s.Namespace(vm.Alloc.GetNamespace())
	limited := ns.EffectiveQuota().GetStorageMib() > 0 || ns.GetDefaultQuota() != nil
	if limited && s.FeatureLevel() >= JobDiskLevel && !s.Job(ns.GetName(), vm.Alloc.GetJob()).KeepsDisks(vm.Alloc.GetGroup()) {
		return problem.New(problem.Denied, "alloc_id", "the VM's disks are ephemeral, so a snapshot could not count against the storage quota of namespace %q", ns.GetName()).
			WithRemedy("run the VM as a service without %s, or keep its disks in volumes", problem.Attribute("ephemeral", true))
	}
	return checkQuota(s, vm.Alloc.GetNamespace(), 1) // an agent of feature level 4 has the disks
}
