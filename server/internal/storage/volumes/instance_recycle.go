package volumes

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// RestoreToInstance assigns an unused volume to the instance whose latest allocation is head. The instance's next
// allocation starts with it. task receives a single disk.
func (m *Manager) RestoreToInstance(ctx context.Context, v *berthv1.Volume, head *berthv1.Alloc, task string) (err error) {
	if v, err = m.stage(ctx, v, head); err != nil {
		return err
	}
	if v.GetNamespace() != head.GetNamespace() { // after a crash in between, its node reports the data
		if err := m.commit(ctx, &berthv1.PoolVolumeChanged{Volume: v, CheckRevision: v.GetModifyRevision(), Remove: true}); err != nil {
			return err
		}
		v = proto.CloneOf(v)
		v.Namespace, v.ModifyRevision = head.GetNamespace(), 0
	}
	for {
		view := m.cfg.Store.View()
		v = cmp.Or(volumerules.Stored(view, v), v)
		if err := checkUnusedByInstance(view, v); err != nil {
			return err
		}
		if own := lineage.OwnedBy(lineage.VolumesOfInstance(view, head), head.GetId()); volumerules.InstanceOf(own).GetIncomingAllocId() != "" {
			return problem.New(problem.Conflict, "disk_id", "%s is migrating", head.Name()).WithRemedy("retry when the migration has ended")
		}
		next, also := restoredTo(view, v, head, task)
		if volumerules.OnlyShared(next) && len(volumerules.InstanceOf(next).GetShared()) == 0 {
			return problem.New(problem.Conflict, "disk_id", "another instance uses these disks").WithRemedy("choose another entry")
		}
		if err := m.replace(ctx, v, next, also...); !problem.IsStale(err) || volumerules.Stored(m.cfg.Store.View(), v) == nil {
			return err
		}
	}
}

func checkUnusedByInstance(view *state.View, v *berthv1.Volume) error {
	if volumerules.InUse(view, v) || volumerules.Doomed(v) {
		return problem.New(problem.Conflict, "disk_id", "the disks are in use again, or are being destroyed").WithRemedy("see %s", problem.Command("berth recycle list"))
	}
	return nil
}

// stage moves a volume to the node of a running instance, so that the instance does not wait for the copy.
func (m *Manager) stage(ctx context.Context, v *berthv1.Volume, head *berthv1.Alloc) (_ *berthv1.Volume, err error) {
	view := m.cfg.Store.View()
	if err := m.checkUsable(ctx, view, v, volumerules.GroupOf(view, head)); err != nil || volumerules.OnlyShared(v) {
		return v, err
	}
	to := volumerules.Place{Pool: volumerules.LocalPool, NodeID: head.GetNodeId()}
	if node := view.Node(to.NodeID); head.Terminal() || to.NodeID == v.GetNodeId() || node.Silent() || !volumerules.HasDirectories(node) {
		return v, nil
	}
	_ = m.note(v, stepMove, nil)
	v, err = m.update(ctx, v, func(view *state.View, next *berthv1.Volume) error {
		if err := checkUnusedByInstance(view, next); err != nil {
			return err
		}
		if err := bringTo(next, to.NodeID, ""); next.GetState().GetMove() == nil {
			return err
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return m.awaitMove(ctx, v, to)
}

// checkUsable refuses to restore a volume in which a group would find none of its disks. The disks of the only VM on
// a node also fit a VM with another name.
func (m *Manager) checkUsable(ctx context.Context, view *state.View, v *berthv1.Volume, g *berthv1.Group) error {
	var held []*berthv1.InstanceDisk
	if !volumerules.OnlyShared(v) {
		result, err := m.order(ctx, view, v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_inspect})
		if err != nil {
			return problem.From(err)
		}
		held = result.GetDisks()
	}
	i, wanted := volumerules.InstanceOf(v), g.PersistentDisks()
	if i.GetDisk() != nil || len(wanted) == 0 && !volumerules.OnlyShared(v) {
		return nil
	}
	oneVM := !slices.ContainsFunc(held, func(d *berthv1.InstanceDisk) bool { return d.GetTask() != held[0].GetTask() }) &&
		!slices.ContainsFunc(wanted, func(d berthv1.PersistentDisk) bool { return d.Task != wanted[0].Task })
	var names []string
	for _, d := range wanted {
		local := func(h *berthv1.InstanceDisk) bool {
			return d.Storage == "" && h.GetName() == d.Name && (oneVM || h.GetTask() == d.Task)
		}
		shared := &berthv1.SharedDirectory{Storage: d.Storage, Task: d.Task}
		if slices.ContainsFunc(held, local) || slices.ContainsFunc(i.GetShared(), shared.SameVM) {
			return nil
		}
		names = append(names, d.Task+"/"+d.Name)
	}
	return problem.New(problem.Conflict, "disk_id", "the entry has none of the instance's disks: %s", cmp.Or(strings.Join(names, ", "), "its sticky disk")).
		WithRemedy("give the job's tasks and disks the names and the storage that they had, or choose another entry")
}

// restoredTo returns the changes of RestoreToInstance.
func restoredTo(view *state.View, v *berthv1.Volume, head *berthv1.Alloc, task string) (next *berthv1.Volume, also []*berthv1.PoolVolumeChanged) {
	next = proto.CloneOf(v)
	i := volumerules.InstanceOf(next)
	if i.GetDisk() != nil {
		i.Job, i.Group, i.Index = head.GetJob(), head.GetGroup(), head.GetIndex()
		i.Disk.Task, i.Disk.Restoring, next.State.ExpireTime = task, true, nil
		volumerules.NameInstanceVolume(view, next)
		return next, nil
	}
	i.Shared = slices.DeleteFunc(i.Shared, func(d *berthv1.SharedDirectory) bool {
		return slices.ContainsFunc(alsoListing(view, v, d), func(other *berthv1.Volume) bool { return volumerules.Owner(view, other) != nil })
	})
	if current := lineage.Locate(view, head, time.Now()).Volume; current != nil && current.GetState().GetId() != v.GetState().GetId() {
		for _, d := range volumerules.InstanceOf(current).GetShared() {
			if !slices.ContainsFunc(i.GetShared(), d.SameVM) {
				i.Shared = append(i.Shared, proto.CloneOf(d))
			}
		}
	}
	if own := lineage.OwnedBy(lineage.VolumesOfInstance(view, head), head.GetId()); own != nil && own.GetState().GetId() != v.GetState().GetId() {
		also = append(also, release(own, "replaced by a restore"))
	}
	lineage.SetOwner(view, next, head)
	i.RestoreId = uuid.NewString()
	next.Spec.Backup = nil // it named only the target of an unpacked backup; the group's policy applies
	volumerules.Revive(view, next)
	volumerules.NameInstanceVolume(view, next)
	return next, also
}

// UnpackForInstance restores a backup as an item of the recycle bin that belongs to the instance of a volume.
// spec must come from RestoreSpec.
func (m *Manager) UnpackForInstance(ctx context.Context, current *berthv1.Volume, spec *berthv1.VolumeSpec, node *berthv1.Node, dryRun bool) (_ *berthv1.Volume, err error) {
	view, i := m.cfg.Store.View(), volumerules.InstanceOf(current)
	if !WantsDirectory(spec) {
		return nil, volumerules.ErrInstanceVolume(current).WithRemedy("restore the backup of a directory without a size, or restore it under another name")
	}
	if err := cmp.Or(checkUnpackable(view, current), volumerules.CheckDirectorySpec(spec)); err != nil {
		return nil, err
	}
	_, backup, _ := strings.Cut(spec.GetRestore(), "@")
	id, g := uuid.NewString(), view.Job(current.GetNamespace(), i.GetJob()).GroupNamed(i.GetGroup())
	unpacked := &berthv1.InstanceVolume{
		Job: i.GetJob(), Group: i.GetGroup(), Index: i.GetIndex(), AllocCreateTime: timestamppb.Now(), Released: true, Reason: "unpacked from backup " + backup,
	}
	for _, t := range g.GetTasks() {
		if storage := t.SharedStorage(); storage != "" {
			if err := checkAgentsOf(view, storage); err != nil {
				return nil, err
			}
			unpacked.Shared = append(unpacked.Shared, &berthv1.SharedDirectory{Storage: storage, Task: t.GetName(), Path: sharedPath(id, t.GetName())})
		}
	}
	if g.Leased() {
		node = nil
	} else if node, err = unpackNode(view, current, unpacked.GetShared(), node); err != nil {
		return nil, err
	}
	v := newInstanceVolume(current.GetNamespace(), id, unpacked, node)
	v.Status = berthv1.Volume_creating
	v.Spec.Restore, v.Spec.Backup = spec.GetRestore(), &berthv1.BackupPolicy{Target: targetOf(view, current.GetNamespace(), spec)}
	volumerules.NameInstanceVolume(view, v)
	if v, err = m.createRecord(ctx, view, v, dryRun); err != nil || dryRun {
		return v, err
	}
	return v, m.checkUnpacked(ctx, v)
}

// unpackNode returns the node for the local files of an instance's backup. wanted may be nil.
func unpackNode(view *state.View, current *berthv1.Volume, shared []*berthv1.SharedDirectory, wanted *berthv1.Node) (*berthv1.Node, error) {
	switch home := view.Node(current.GetNodeId()); {
	case wanted != nil:
	case home.GetStatus() == berthv1.Node_ready:
		wanted = home
	case len(shared) > 0:
		id, err := nodeWithStorage(view, current.GetState().GetId(), shared)
		if err != nil {
			return nil, err
		}
		wanted = view.Node(id)
	}
	return chooseNode(view, current.GetNamespace(), volumerules.LocalPool, 0, wanted)
}

// keepRestored removes the shared directories from an unpacked backup's record that have none of the restored disks.
// The instance then keeps its current ones.
func keepRestored(v *berthv1.Volume, disks []*berthv1.InstanceDisk) {
	if i := volumerules.InstanceOf(v); i != nil && v.GetSpec().GetRestore() != "" {
		i.Shared = slices.DeleteFunc(i.Shared, func(d *berthv1.SharedDirectory) bool {
			return !slices.ContainsFunc(disks, func(disk *berthv1.InstanceDisk) bool { return disk.GetTask() == d.GetTask() })
		})
		if volumerules.OnlyShared(v) {
			v.State.Handle = nil // the node has created no directory of its own
		}
	}
}

// StartEmpty creates a new volume for an allocation that waits for its instance's data.
func (m *Manager) StartEmpty(ctx context.Context, a *berthv1.Alloc) error {
	view := m.cfg.Store.View()
	source := lineage.Locate(view, a, time.Now())
	if source.Volume == nil && source.Err == nil || volumerules.GroupOf(view, a).Leased() {
		return nil
	}
	if v := source.Volume; source.Err == nil && storagekind.Oversize(v) && !v.GetState().GetMissing() { // a new volume would grow again
		return problem.New(problem.Conflict, "alloc_id", "%s", errRestricted(v).Reason)
	}
	source.Abandoned, source.EmptyReason = source.Volume, "requested with berth alloc start-empty"
	return m.createForInstance(ctx, view, a, source)
}

// Discard has an instance's volume destroyed as soon as no allocation uses it.
func (m *Manager) Discard(ctx context.Context, v *berthv1.Volume) error {
	_ = m.note(v, stepDestroy, nil)
	return m.set(ctx, v, func(next *berthv1.Volume) { next.State.Instance.Discarded = true })
}

// destroyShared destroys a volume's directories on shared storage, except those that another volume also lists, and those
// on a storage that no registered node has.
func (m *Manager) destroyShared(ctx context.Context, view *state.View, v *berthv1.Volume) error {
	for _, d := range volumerules.InstanceOf(v).GetShared() {
		if len(alsoListing(view, v, d)) > 0 || !volumerules.Reported(view, d.GetStorage()) {
			continue
		}
		node, err := nodeIn(view, volumerules.Place{Pool: d.GetStorage()}, v.GetState().GetId(), volumerules.HasDirectories)
		if err != nil {
			return err
		}
		part := proto.CloneOf(v)
		part.State.Instance.Shared = []*berthv1.SharedDirectory{d}
		if _, err := m.order(ctx, view, part, node, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_destroy_shared}); err != nil {
			return err
		}
	}
	return nil
}

// alsoListing returns the other volumes that list a directory of v, and are not being destroyed.
func alsoListing(view *state.View, v *berthv1.Volume, d *berthv1.SharedDirectory) (all []*berthv1.Volume) {
	for other := range view.VolumesListing(d) {
		if other.GetState().GetId() != v.GetState().GetId() && other.GetStatus() != berthv1.Volume_deleting {
			all = append(all, other)
		}
	}
	return all
}
