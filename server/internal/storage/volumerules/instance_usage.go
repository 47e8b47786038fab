package volumerules

import (
	"cmp"
	"iter"
	"strconv"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/storage/storagekind"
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

// CheckEphemeralSnapshot returns an error unless the free quota could hold all snapshots of a VM whose disks are in no
// volume, and a new one. Nothing measures such disks, so each snapshot is assumed to keep them whole.
func CheckEphemeralSnapshot(s State, vm *VM, existing []*berthv1.AllocSnapshot, memoryMiB uint64) error {
	job, mib := s.Job(vm.Alloc.GetNamespace(), vm.Alloc.GetJob()), memoryMiB
	for _, d := range vmDisks(vm.Group) {
		if d.Task == vm.Task.GetName() {
			mib += uint64(len(existing)+1) * diskSize(s, job, vm.Group, d)
		}
	}
	for _, snapshot := range existing {
		mib += bytesize.CeilMiB(snapshot.GetBytes())
	}
	return checkQuota(s, vm.Alloc.GetNamespace(), mib)
}
