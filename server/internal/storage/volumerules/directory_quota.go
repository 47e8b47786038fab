package volumerules

import (
	"maps"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A directory that grows past its namespace's quota is treated like a shared volume that exceeds its size: it has
// VolumeState.oversize_mib, its writers are stopped, and new ones wait.

// AboveQuota reports whether a namespace uses more than its storage quota. The temporary copies of backups may exceed it.
func AboveQuota(s State, namespace string) bool {
	quota := s.Namespace(namespace).EffectiveQuota().GetStorageMib()
	if quota == 0 {
		return false
	}
	for v := range s.Volumes(namespace) {
		quota += v.GetState().GetCopyMib()
	}
	return NamespaceMiB(s, namespace) > quota
}

// Exempt lets a directory grow for as long as its namespace stays above its quota, so that neither an upgrade nor the
// restore of a cluster snapshot stops a workload.
func Exempt(v *berthv1.Volume) {
	if v.State.Handle == nil {
		v.State.Handle = map[string]string{}
	}
	v.State.Handle[storagekind.ExemptHandle] = "true"
}

// isMeasured reports whether a namespace's usage includes all the data of earlier releases.
func isMeasured(s State, namespace string) bool {
	for v := range s.Volumes(namespace) {
		if v.GetSpec() == nil || isExempt(v.GetState()) && v.GetState().GetChargedMib() == 0 {
			return false
		}
	}
	return OldAgent(s, "", DirectoryLevel) == nil
}

func isExempt(x *berthv1.VolumeState) bool { return x.GetHandle()[storagekind.ExemptHandle] != "" }

// SetHandle replaces a volume's handle with a node's, and keeps its exemption.
func SetHandle(x *berthv1.VolumeState, handle map[string]string) {
	if isExempt(x) {
		kept := map[string]string{storagekind.ExemptHandle: "true"}
		maps.Copy(kept, handle)
		handle = kept
	}
	x.Handle = handle
}

// RecordUsage applies a measurement to v, which is a clone of a directory's record.
func RecordUsage(s State, v *berthv1.Volume, usedMiB uint64) {
	x := v.GetState()
	grew := usedMiB > max(x.GetChargedMib(), 1) // an empty directory measures 1 MiB
	if x.ChargedMib = storagekind.Charge(usedMiB); !grew && !isExempt(x) && x.GetOversizeMib() == 0 {
		return
	}
	exact := proto.CloneOf(v)
	exact.State.ChargedMib = usedMiB
	switch after := After(s, []*berthv1.Volume{exact}); {
	case !AboveQuota(after, v.GetNamespace()):
		if x.OversizeMib = 0; isExempt(x) && isMeasured(after, v.GetNamespace()) {
			delete(x.GetHandle(), storagekind.ExemptHandle)
		}
	case isExempt(x) || !writtenByTasks(s, v):
	case x.GetOversizeMib() > 0 || NamespaceMiB(after, v.GetNamespace()) > NamespaceMiB(s, v.GetNamespace()): // VM disks may grow to their size
		x.OversizeMib = usedMiB
	}
}

// writtenByTasks reports whether a directory has other files than VM disks, which have sizes.
func writtenByTasks(s State, v *berthv1.Volume) bool {
	owner := Owner(s, v)
	return InstanceOf(v) == nil || owner != nil && GroupOf(s, owner).HasStickyFiles()
}

// LiftRestriction lets tasks write to v, which is a clone of a record, if it is a directory whose namespace fits its quota again.
func LiftRestriction(s State, v *berthv1.Volume) {
	if IsDirectory(v) && storagekind.Oversize(v) && !AboveQuota(s, v.GetNamespace()) {
		v.State.OversizeMib = 0
	}
}
