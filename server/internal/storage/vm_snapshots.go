package storage

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// A VM's snapshot is on its own disks, which its agent lists, on its volumes, whose records list it, or on both.
// These methods run on the leader.

// VMSettings saves and restores the settings of VMs of the kind vm. Its methods do nothing for other VMs.
type VMSettings interface {
	// Save returns VMSnapshot.settings.
	Save(view *state.View, vm *volumerules.VM) ([]byte, error)
	// Revert returns the VM as it would be with the settings of a snapshot, which may be nil.
	Revert(view *state.View, vm *volumerules.VM, s *berthv1.VolumeSnapshot) *volumerules.VM
	// Admit returns an error unless the caller may apply the settings in a result of Revert.
	Admit(ctx context.Context, vm *volumerules.VM) error
}

// findVM returns a task as a VM. Its Task is nil if its job version is no longer stored.
func (a *Service) findVM(ctx context.Context, allocID, task string) (vm *volumerules.VM, name string, err error) {
	alloc, job, _, err := a.LocateTask(ctx, allocID, &task)
	if err != nil {
		return nil, "", err
	}
	return volumerules.VMOf(a.Store.View(), alloc, job.GroupNamed(alloc.GetGroup()), task), task, nil
}

// checkOperable refuses an operation on the volumes of a VM that its node cannot perform.
func (a *Service) checkOperable(vm *volumerules.VM) error {
	switch node := a.Store.View().Node(vm.Alloc.GetNodeId()); {
	case !vm.Alloc.Wanted() || vm.Alloc.Terminal():
		return problem.New(problem.Conflict, "alloc_id", "allocation %s has been stopped", vm.Alloc.Name()).WithRemedy("use the VM's current allocation")
	case node.Silent():
		return problem.New(problem.Unavailable, "alloc_id", "the VM's node %s is not responding", vm.Alloc.GetNodeName()).WithRemedy("try again when the node is ready")
	}
	return nil
}

func (a *Service) request(ctx context.Context, allocID, task *string, order *berthv1.StreamOrder) (*berthv1.StreamFrame, error) {
	return a.RequestAlloc(ctx, allocID, task, rpc.OneTask, order)
}

// ownSnapshots returns the snapshots on a VM's own disks. A VM that has only volumes needs no agent.
func (a *Service) ownSnapshots(ctx context.Context, vm *volumerules.VM, task string) ([]*berthv1.AllocSnapshot, error) {
	if len(vm.Volumes) > 0 && len(vm.OwnDisks()) == 0 {
		return nil, nil
	}
	q := &berthv1.ListAllocSnapshotsRequest{AllocId: vm.Alloc.GetId(), Task: task}
	frame, err := a.request(ctx, &q.AllocId, &q.Task, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_ListSnapshots{ListSnapshots: q}})
	if err != nil {
		return nil, err
	}
	list, err := rpc.CheckResponse(frame.GetSnapshots())
	return list.GetSnapshots(), err
}

// named returns the element with a name, or nil.
func named[T interface{ GetName() string }](all []T, name string) (found T) {
	if i := slices.IndexFunc(all, func(s T) bool { return s.GetName() == name }); i >= 0 {
		return all[i]
	}
	return found
}

// VMSnapshots serves AllocService.ListAllocSnapshots.
func (a *Service) VMSnapshots(ctx context.Context, q *berthv1.ListAllocSnapshotsRequest) (*berthv1.ListAllocSnapshotsResponse, error) {
	vm, task, err := a.findVM(ctx, q.GetAllocId(), q.GetTask())
	if err != nil {
		return nil, err
	}
	own, err := a.ownSnapshots(ctx, vm, task)
	if err != nil {
		return nil, err
	}
	r, parts := &berthv1.ListAllocSnapshotsResponse{}, vm.Snapshots()
	for _, s := range own {
		if named(parts, s.GetName()) == nil {
			r.Snapshots = append(r.Snapshots, vm.Describe(nil, s))
		}
	}
	for _, part := range parts {
		if part.GetVm().GetTemporary() {
			continue
		}
		after := vm
		if !q.GetDisksOnly() {
			after = a.Settings.Revert(a.Store.View(), vm, part)
		}
		r.Snapshots = append(r.Snapshots, after.Describe(part, named(own, part.GetName())))
	}
	slices.SortStableFunc(r.Snapshots, func(a, b *berthv1.AllocSnapshot) int { return a.GetTime().AsTime().Compare(b.GetTime().AsTime()) })
	return r, nil
}

// SnapshotVM serves AllocService.SnapshotAlloc.
func (a *Service) SnapshotVM(ctx context.Context, q *berthv1.SnapshotAllocRequest) (*berthv1.AllocSnapshot, error) {
	vm, task, err := a.findVM(ctx, q.GetAllocId(), q.GetTask())
	if err != nil {
		return nil, err
	}
	release, err := a.reserveOwnSnapshot(ctx, vm, q.GetMemory())
	if err != nil {
		return nil, err
	}
	defer release()
	var warnings []string
	if len(vm.Volumes) > 0 {
		// Earlier releases took a snapshot of only the own disks. That must still succeed, and be revertible.
		partial := len(vm.OwnDisks()) > 0 && !q.GetMemory() && named(vm.Snapshots(), q.GetName()) == nil
		var s *berthv1.AllocSnapshot
		if err = checkUnshared(a.Store.View(), vm); err == nil || !partial {
			s, err = a.snapshotWhole(ctx, vm, task, q)
		}
		if !partial || !excludesVolumes(err) && berthv1.ValidVolumeName(q.GetName()) {
			return s, err
		}
		warnings = append(warnings, "the snapshot has only the VM's own disks: "+problem.From(err).Reason)
	}
	q = proto.CloneOf(q)
	frame, err := a.request(ctx, &q.AllocId, &q.Task, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Snapshot{Snapshot: q}})
	if err != nil {
		return nil, err
	}
	own, err := rpc.CheckResponse(frame.GetSnapshot())
	if err != nil {
		return nil, err
	}
	s := vm.Describe(nil, own)
	s.Warnings = append(warnings, s.Warnings...)
	return s, nil
}

// instanceVolume returns the volume that holds a VM's own disks. It returns nil if there are none, or if they are ephemeral.
func (a *Service) instanceVolume(vm *volumerules.VM) *berthv1.Volume {
	if len(vm.OwnDisks()) == 0 {
		return nil
	}
	return lineage.OwnedBy(lineage.VolumesOfInstance(a.Store.View(), vm.Alloc), vm.Alloc.GetId())
}

// reserveOwnSnapshot reserves the quota for a snapshot inside a VM's own disks, until release is called.
func (a *Service) reserveOwnSnapshot(ctx context.Context, vm *volumerules.VM, memory bool) (release func(), err error) {
	var memoryMiB uint64
	if memory {
		memoryMiB = vm.Task.GetResources().GetMemoryMib()
	}
	if v := a.instanceVolume(vm); v != nil {
		return a.Volumes.ReserveOwnSnapshot(ctx, v, memoryMiB)
	}
	if len(vm.OwnDisks()) == 0 {
		return func() {}, nil
	}
	return func() {}, volumerules.CheckUnmeasuredSnapshot(a.Store.View(), vm)
}

// checkUnshared refuses a VM whose volume another workload uses, because a revert could not overwrite that volume.
func checkUnshared(view *state.View, vm *volumerules.VM) error {
	for _, v := range vm.Volumes {
		if other := vm.OtherUser(view, v); other != nil {
			return problem.New(problem.Unsupported, "alloc_id", "volume %s is also in use by %s", v.GetName(), other.Name())
		}
	}
	return nil
}

// excludesVolumes reports whether an error prevents only the volumes' part of a snapshot: an agent or a pool lacks
// the feature, a quota or a limit is reached, or a volume has a snapshot of that name.
func excludesVolumes(err error) bool {
	return problem.Is(err, problem.Unsupported) || problem.Is(err, problem.Exhausted) || problem.Is(err, problem.Exists)
}

// snapshotWhole takes a snapshot of a VM's volumes and own disks.
func (a *Service) snapshotWhole(ctx context.Context, vm *volumerules.VM, task string, q *berthv1.SnapshotAllocRequest) (*berthv1.AllocSnapshot, error) {
	if err := a.checkOperable(vm); err != nil {
		return nil, err
	}
	if q.GetMemory() {
		if err := checkMemorySavable(a.Store.View(), vm); err != nil {
			return nil, err
		}
	}
	if err := a.LimitShare(ctx, vm.Alloc.GetNamespace()); err != nil {
		return nil, err
	}
	settings, err := a.Settings.Save(a.Store.View(), vm)
	if err == nil {
		err = a.Volumes.SnapshotVM(ctx, vm, q, settings)
	}
	if err != nil {
		return nil, err
	}
	vm = volumerules.VMOf(a.Store.View(), vm.Alloc, vm.Group, task)
	part := named(vm.Snapshots(), q.GetName())
	if part == nil {
		return nil, errNoVMSnapshot(q.GetName())
	}
	own, _ := a.ownSnapshots(ctx, vm, task) // the snapshot exists even if the agent has stopped responding
	return vm.Describe(part, named(own, q.GetName())), nil
}

// SnapshotForClone takes a temporary snapshot of a VM that has volumes. Call release when the clone is stored.
func (a *Service) SnapshotForClone(ctx context.Context, vm *volumerules.VM, consistent bool) (name string, release func(), err error) {
	if err := a.checkOperable(vm); err != nil {
		return "", nil, err
	}
	name, unreserve := a.Volumes.ReserveTemporary()
	id, task := vm.Alloc.GetId(), vm.Task.GetName()
	s, err := a.snapshotWhole(ctx, vm, task, &berthv1.SnapshotAllocRequest{AllocId: id, Task: task, Name: name, Description: "temporary, for a clone", Consistent: consistent})
	if err != nil {
		unreserve()
		return "", nil, err
	}
	return name, func() {
		defer unreserve()
		if len(s.GetDisks()) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		q := &berthv1.DeleteAllocSnapshotRequest{AllocId: id, Task: task, Name: name}
		if _, err := a.request(ctx, &q.AllocId, &q.Task, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_DeleteSnapshot{DeleteSnapshot: q}}); err != nil {
			a.Log.Warn("cannot delete a temporary snapshot from a VM's own disks", slog.String("alloc", id), slog.String("snapshot", name), slog.Any("error", err))
		}
	}, nil
}

func errNoVMSnapshot(name string) error {
	return problem.New(problem.NotFound, "name", "the VM has no snapshot %q", name)
}

// RevertVM serves AllocService.RevertAlloc.
func (a *Service) RevertVM(ctx context.Context, q *berthv1.RevertAllocRequest) (*berthv1.RevertAllocResponse, error) {
	vm, task, err := a.findVM(ctx, q.GetAllocId(), q.GetTask())
	if err != nil {
		return nil, err
	}
	part := named(vm.Snapshots(), q.GetName())
	if !q.GetDisksOnly() {
		vm = a.Settings.Revert(a.Store.View(), vm, part)
	}
	var snapshot *berthv1.AllocSnapshot
	if len(vm.OwnDisks())+len(vm.Volumes) > 0 { // otherwise it is no VM that the servers understand
		all, err := a.ownSnapshots(ctx, vm, task)
		if err != nil {
			return nil, err
		}
		own := named(all, q.GetName())
		if part == nil && own == nil {
			return nil, errNoVMSnapshot(q.GetName())
		}
		snapshot = vm.Describe(part, own)
	}
	switch {
	case snapshot.GetObstacle() != "":
		err = problem.New(problem.Conflict, "name", "cannot revert to snapshot %q: %s", q.GetName(), snapshot.GetObstacle()).WithRemedy("use another snapshot, or restore a backup")
	case part == nil:
		q = proto.CloneOf(q)
		_, err = a.request(ctx, &q.AllocId, &q.Task, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Revert{Revert: q}})
	default:
		err = a.revertVolumes(ctx, vm, part, part.GetVm().GetMemory() && !q.GetDisksOnly() && !vm.Alloc.Stopped())
	}
	if err != nil {
		return nil, err
	}
	return &berthv1.RevertAllocResponse{Warnings: snapshot.GetWarnings()}, nil
}

func (a *Service) revertVolumes(ctx context.Context, vm *volumerules.VM, part *berthv1.VolumeSnapshot, resume bool) error {
	if err := a.checkOperable(vm); err != nil {
		return err
	}
	if resume {
		if err := checkResumable(a.Store.View(), vm, part.GetVm()); err != nil {
			return err
		}
	}
	if err := a.Settings.Admit(ctx, vm); err != nil {
		return err
	}
	if err := a.Volumes.RevertVM(ctx, vm, part.GetName(), part.GetVm(), resume); err != nil || vm.Reverted == nil || vm.Reverted.Spec == nil {
		return err
	}
	if r := a.Settings.Revert(a.Store.View(), vm, part).Reverted; r != nil && r.Spec != nil {
		return problem.New(problem.Conflict, "name", "the VM's disks were reverted, but not its settings, because the VM or a resource that it uses changed meanwhile").WithRemedy("revert it again")
	}
	return nil
}

// DeleteVMSnapshot serves AllocService.DeleteAllocSnapshot. If it is interrupted, the rest of the snapshot
// is listed with an obstacle, and can be deleted again.
func (a *Service) DeleteVMSnapshot(ctx context.Context, q *berthv1.DeleteAllocSnapshotRequest) error {
	vm, _, err := a.findVM(ctx, q.GetAllocId(), q.GetTask())
	if err != nil {
		return err
	}
	part := named(vm.Snapshots(), q.GetName())
	if part != nil {
		if err := a.Volumes.DeleteVMSnapshot(ctx, vm.Alloc.GetNamespace(), q.GetName(), part.GetVm()); err != nil || !part.GetVm().GetOwnDisks() {
			return err
		}
	}
	q = proto.CloneOf(q)
	_, err = a.request(ctx, &q.AllocId, &q.Task, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_DeleteSnapshot{DeleteSnapshot: q}})
	if v := a.instanceVolume(vm); v != nil {
		a.Volumes.Stat(ctx, v) // frees the quota
	}
	if part != nil && problem.Is(err, problem.NotFound) {
		return nil
	}
	return err
}
