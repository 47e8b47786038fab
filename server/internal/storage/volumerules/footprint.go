package volumerules

import (
	"iter"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/footprint"
)

// requested returns the space that a change asks for. The measured size of a snapshot is not a request:
// the snapshot exists, so it is recorded even if it exceeds a limit.
func requested(stored, next *berthv1.Volume) uint64 {
	increase := func(from, to uint64) uint64 { return to - min(to, from) }
	before, after := stored.GetState(), next.GetState()
	return increase(footprint.Size(stored), footprint.Size(next)) + increase(before.GetCopyMib(), after.GetCopyMib()) +
		increase(before.GetOperation().GetReservedMib(), after.GetOperation().GetReservedMib())
}

// NamespaceMiB returns what counts against a namespace's storage quota.
func NamespaceMiB(s State, namespace string) uint64 {
	return s.ChargedMiB(namespace, "") + ownDiskMiB(s, namespace, "") + bytesize.CeilMiB(s.ImageBytes(namespace)) + deletedBaseMiB(s, namespace)
}

// CountedMiB returns the part of State.ChargedMiB that a volume, which may be nil, accounts for.
func CountedMiB(s State, v *berthv1.Volume, namespace, pool string) uint64 {
	if v.GetNamespace() != namespace || s.VolumeLost(v) {
		return 0
	}
	return footprint.ChargeIn(v, pool)
}

// UsedMiB returns what counts against a namespace's share of a pool, or against its storage quota if pool is "".
func UsedMiB(s State, namespace, pool string) uint64 {
	if pool == "" {
		return NamespaceMiB(s, namespace)
	}
	sum := s.ChargedMiB(namespace, pool) + ownDiskMiB(s, namespace, pool)
	if pool == LocalPool {
		sum += grantedDisk(s, namespace)
	}
	return sum
}

// deletedBaseMiB returns the size of the images that a namespace no longer has, but that its overlays keep. The deletion
// of such an image therefore frees no quota.
func deletedBaseMiB(s State, namespace string) (sum uint64) {
	bases := s.OverlayBases(namespace)
	if len(bases) == 0 {
		return 0
	}
	for i := range s.ImagesIn(namespace) {
		delete(bases, i.GetDigest())
	}
	for _, bytes := range bases {
		sum += bytes
	}
	return bytesize.CeilMiB(sum)
}

// Retained iterates over the unused VM disks and sticky disks that count against a namespace's quotas.
// It omits those on silent nodes, which cannot be deleted, the outdated copies that moves leave, and those of
// a deleted namespace of the same name.
func Retained(s State, namespace string) iter.Seq[*berthv1.RetainedDisk] {
	return func(yield func(*berthv1.RetainedDisk) bool) {
		for v := range s.InstanceVolumes(namespace) {
			if InUse(s, v) || InstanceOf(v).GetCopiedTo() != "" || s.Node(v.GetNodeId()).Silent() {
				continue
			}
			if !yield(claimedDisk(v)) {
				return
			}
		}
		if s.FeatureLevel() < footprint.AccountingLevel {
			return
		}
		// Agents of feature level 4 report such disks with their node.
		ns, predecessor := s.Namespace(namespace), s.DeletedNamespace(namespace)
		for n := range s.NodesWithRetainedDisks() {
			for _, d := range n.GetRetainedDisks() {
				if d.GetNamespace() == namespace && d.GetCopiedTo() == "" && !n.Silent() && !tenancy.ForeignDisk(d, ns, predecessor) && !yield(d) {
					return
				}
			}
		}
	}
}

// ownDiskMiB returns the space of the disks of a namespace's jobs in a pool, or in all if pool is "". The volume of
// an instance counts with the sizes of its VM disks and their snapshots, or with its usage if that is larger.
func ownDiskMiB(s State, namespace, pool string) uint64 {
	sum, snapshots := jobDiskMiB(s, namespace, pool), map[string]uint64{}
	var open []*berthv1.Volume
	for v := range s.InstanceVolumes(namespace) {
		sum += sharedDiskMiB(s, v, pool)
		if mib := ownSnapshotMiB(v, LocalPool); mib > 0 {
			snapshots[v.GetState().GetId()] = mib
		}
		if InUse(s, v) && !OnlyShared(v) && !s.VolumeLost(v) {
			open = append(open, v)
		}
	}
	if pool != "" && pool != LocalPool {
		return sum
	}
	declared := map[*berthv1.Group]uint64{}
	add := func(d *berthv1.RetainedDisk, inUse bool) {
		mib, job := d.GetBytes()>>20, s.Job(namespace, d.GetJob())
		if g := job.GroupNamed(d.GetGroup()); inUse || countsWithJob(s, job, d) {
			if _, known := declared[g]; !known {
				declared[g] = localDiskMiB(s, job, g)
			}
			mib = max(mib-min(mib, declared[g]), snapshots[d.GetId()])
		}
		sum += mib
	}
	for d := range Retained(s, namespace) {
		add(d, false)
	}
	for _, v := range open {
		add(AsRetained(v), true)
	}
	return sum
}

// RetainedMiB returns the total size of the disks in Retained.
func RetainedMiB(s State, namespace string) (sum uint64) {
	for d := range Retained(s, namespace) {
		sum += d.GetBytes() >> 20
	}
	return sum
}

// RetainedOn returns the space that retained disks take in the LocalPool of a node, which may be nil.
func RetainedOn(n *berthv1.Node) (mib uint64) {
	for _, d := range n.GetRetainedDisks() {
		mib += d.GetBytes() >> 20
	}
	return mib
}
