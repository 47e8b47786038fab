package lineage

import (
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// VolumesOfJob iterates over the instance volumes that have a job's name, including those in the recycle bin.
func VolumesOfJob(view *state.View, namespace, job string) iter.Seq[*berthv1.Volume] {
	return func(yield func(*berthv1.Volume) bool) {
		for v := range view.VolumesWithPrefix(namespace, volumerules.JobPrefix(job)) {
			if i := volumerules.InstanceOf(v); i != nil && i.GetJob() == job && !yield(v) {
				return
			}
		}
	}
}

// VolumesOfInstance is like VolumesOfJob for the instance of an allocation. The newest volume is first.
func VolumesOfInstance(view *state.View, a *berthv1.Alloc) (all []*berthv1.Volume) {
	for v := range view.VolumesWithPrefix(a.GetNamespace(), volumerules.InstanceName(a.GetJob(), a.GetGroup(), a.GetIndex())) {
		if i := volumerules.InstanceOf(v); i != nil && i.GetJob() == a.GetJob() && i.GetGroup() == a.GetGroup() && i.GetIndex() == a.GetIndex() {
			all = append(all, v)
		}
	}
	slices.SortStableFunc(all, func(v, w *berthv1.Volume) int { return w.GetCreateTime().AsTime().Compare(v.GetCreateTime().AsTime()) })
	return all
}

// OwnedBy returns the volume that an allocation owns or is receiving, or nil.
func OwnedBy(volumes []*berthv1.Volume, allocID string) *berthv1.Volume {
	for _, v := range volumes {
		if i := volumerules.InstanceOf(v); allocID != "" && !i.GetReleased() && (i.GetAllocId() == allocID || i.GetIncomingAllocId() == allocID) {
			return v
		}
	}
	return nil
}

// SetOwner passes a volume to an allocation.
func SetOwner(view *state.View, v *berthv1.Volume, a *berthv1.Alloc) {
	i := volumerules.InstanceOf(v)
	if i.GetAllocId() != a.GetId() {
		i.EmptyReason, i.IncomingAllocId = "", ""
	}
	i.Job, i.Group, i.Index, i.AllocId, i.AllocCreateTime = a.GetJob(), a.GetGroup(), a.GetIndex(), a.GetId(), a.GetCreateTime()
	i.Released, i.Orphaned, i.CopiedTo = false, false, ""
	i.Retention = volumerules.GroupOf(view, a).GetStateful().GetRecycle()
	for _, d := range i.GetShared() {
		if d.GetHolder() != "" {
			d.Holder = a.GetId()
		}
	}
}

// handedOver reports whether the VM of a live migration has arrived at its target, which may be nil.
func handedOver(view *state.View, incoming *berthv1.Alloc) bool {
	return incoming.GetIncoming() && (incoming.Ran() || view.Alloc(incoming.GetPreviousAlloc()).MovedTo() == incoming.GetId())
}

// Receives reports whether an allocation waits for a live migration.
func Receives(view *state.View, a *berthv1.Alloc) bool {
	return a.GetIncoming() && !handedOver(view, a)
}

// ReasonLeftBehind marks data that a node has reported after its instance continued without it. Nobody has given up
// that data, so it does not expire.
const ReasonLeftBehind = "the instance continued without it"

// Settle returns the record that an instance's volume should have, which is v if nothing changes. It returns nil if
// the record should be removed, because its data was on a removed node. That node reports the data if it returns.
func (x *Index) Settle(v *berthv1.Volume, now time.Time) *berthv1.Volume {
	unpacking := volumerules.Unpacking(v) && !volumerules.Doomed(v) && (volumerules.OnlyShared(v) || x.view.Node(v.GetNodeId()) != nil)
	if v.GetStatus() == berthv1.Volume_deleting || v.GetState().GetMove() != nil || unpacking {
		return v
	}
	next := proto.CloneOf(v)
	x.followOwner(next)
	DropWriters(x.view, next)
	i, owner, node := volumerules.InstanceOf(next), volumerules.Owner(x.view, next), x.view.Node(v.GetNodeId())
	claim := x.Claim(owner)
	if owner != nil {
		i.Retention = volumerules.GroupOf(x.view, owner).GetStateful().GetRecycle()
		volumerules.NameInstanceVolume(x.view, next) // the volume that it has replaced may have given up its name
	}
	switch {
	case volumerules.InUse(x.view, next):
	case i.GetDiscarded():
		volumerules.Recycle(next, now, now)
	case i.GetDisk().GetRestoring():
		if job := x.view.Job(v.GetNamespace(), i.GetJob()); job.GetPurge() || !hasInstance(job, i.GetGroup(), i.GetIndex()) {
			CancelRestore(next, now)
		}
	case claim.Head != nil && claim.Until.IsZero():
		volumerules.Revive(x.view, next)
	case v.GetNodeId() != "" && node == nil:
		if len(i.GetShared()) == 0 {
			return nil
		}
		volumerules.KeepOnlyShared(next)
	case volumerules.Deleted(v) && v.GetState().GetExpireTime() == nil: // it may have been used since a restored cluster snapshot
	case claim.Head != nil:
		i.Reason = reasonOf(owner)
		volumerules.Recycle(next, now, claim.Until)
	case volumerules.Deleted(v):
	case i.GetReason() == ReasonLeftBehind:
		volumerules.Recycle(next, now, time.Time{})
	case v.GetNodeId() != "" && node.Silent(): // the retention starts when the data can be restored
	default:
		if i.GetReason() == "" {
			i.Reason = reasonOf(owner)
		}
		if owner != nil && x.view.Job(v.GetNamespace(), i.GetJob()).GetPurge() { // the allocation says only that the job was stopped
			i.Reason = reasonOf(nil)
		}
		volumerules.Recycle(next, now, now.Add(volumerules.Retention(next)))
	}
	if proto.Equal(next, v) {
		return v
	}
	return next
}

// CancelRestore lets a single disk expire again.
func CancelRestore(v *berthv1.Volume, now time.Time) {
	v.State.Instance.Disk.Restoring = false
	volumerules.Recycle(v, now, now.Add(volumerules.Retention(v)))
}

// followOwner passes a volume on to the allocation that uses it without having asked for it as its owner.
func (x *Index) followOwner(v *berthv1.Volume) {
	i := volumerules.InstanceOf(v)
	switch incoming := x.view.Alloc(i.GetIncomingAllocId()); {
	case handedOver(x.view, incoming) && !i.GetReleased():
		SetOwner(x.view, v, incoming)
	case incoming == nil || incoming.Terminal() || i.GetReleased():
		i.IncomingAllocId = ""
	}
	// Only a lease excludes the allocations on shared storage, so an older one can outlast its replacement.
	owner := volumerules.Owner(x.view, v)
	if !volumerules.OnlyShared(v) || owner == nil || !owner.Ended() || x.Claim(owner).Head != nil {
		return
	}
	head := heads(x.view, x.view.Job(owner.GetNamespace(), owner.GetJob()))[instance{owner.GetGroup(), owner.GetIndex()}]
	if x.Claim(head).Head != nil && Locate(x.view, head, time.Time{}).Volume.GetState().GetId() == v.GetState().GetId() {
		SetOwner(x.view, v, head)
	}
}

// DropWriters removes the writers that cannot write to an instance's volume: those that have exited, and those on a
// silent node that the volume has left.
func DropWriters(view *state.View, v *berthv1.Volume) {
	v.State.Writers = slices.DeleteFunc(v.State.Writers, func(w *berthv1.VolumeWriter) bool {
		a, node := view.Alloc(w.GetAllocId()), view.Node(w.GetNodeId())
		left := w.GetNodeId() != v.GetNodeId() && v.GetState().GetMove() == nil && node.Silent()
		return a == nil || a.Ended() || node == nil || left
	})
}

// reasonOf returns why the volume of an allocation, which may be nil, is no longer in use.
func reasonOf(a *berthv1.Alloc) string {
	const limit = 80
	switch reason := []rune(a.GetDesiredReason()); {
	case a == nil:
		return "the job was purged"
	case a.MovedTo() != "":
		return "outdated copy: the instance moved"
	case a.GetIncoming() && !a.Ran():
		return "possibly incomplete: a live migration did not finish"
	case len(reason) > 0:
		return string(reason[:min(len(reason), limit)])
	}
	return "the allocation ended"
}
