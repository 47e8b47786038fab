package volumes

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// A VM's snapshot is one snapshot on each of its volumes (docs/develop/design/storage.md). One log entry starts an operation
// on all of them, one order performs it, and one log entry ends it.

const (
	// maxVMSnapshots is lower than maxSnapshots, because each holds the VM's definition.
	maxVMSnapshots = 32
	// maxVMRecords limits the bytes of a VM's volume records, which must fit in one log entry with a later operation.
	maxVMRecords = fsm.MaxEntry * 3 / 4
)

// updateAll is like update for several volumes, which change in one log entry.
func (m *Manager) updateAll(ctx context.Context, namespace string, parts []*berthv1.VMSnapshotVolume, edit func(*state.View, []*berthv1.Volume) error) error {
	for {
		view := m.cfg.Store.View()
		var next []*berthv1.Volume
		var changes []*berthv1.PoolVolumeChanged
		for _, part := range parts {
			v := proto.CloneOf(volumerules.VolumeOfPart(view, namespace, part))
			if v == nil {
				return errNotFound(namespace, part.GetVolume())
			}
			next, changes = append(next, v), append(changes, &berthv1.PoolVolumeChanged{Volume: v, CheckRevision: v.GetModifyRevision()})
		}
		if err := edit(view, next); err != nil {
			return err
		}
		changes[0].Also = changes[1:]
		if err := m.commit(ctx, changes[0]); !problem.IsStale(err) {
			return err
		}
	}
}

// SnapshotVM takes a snapshot of a VM that has volumes. settings is VMSnapshot.settings.
func (m *Manager) SnapshotVM(ctx context.Context, vm *volumerules.VM, q *berthv1.SnapshotAllocRequest, settings []byte) error {
	name := q.GetName()
	if err := checkSnapshotName("name", name); err != nil {
		return err
	}
	if len(name) > volumerules.NameInID && len(vm.OwnDisks()) > 0 { // see volumerules.YieldsName
		return problem.New(problem.Unsupported, "name", "its name has more than %d characters", volumerules.NameInID)
	}
	definition, err := proto.MarshalOptions{Deterministic: true}.Marshal(vm.Group)
	if err != nil {
		return err
	}
	if len(definition) > maxVMRecords/2 { // a job can be larger than a volume's record
		definition = []byte{0} // does not decode, and equals no earlier definition that does
	}
	s := &berthv1.VMSnapshot{
		Id: newSnapshotID(name), Description: q.GetDescription(), Volumes: vm.Parts, Temporary: m.isReserved(name),
		Memory: q.GetMemory(), Consistent: q.GetConsistent() && !q.GetMemory(), // a frozen guest would resume frozen
		Job: vm.Alloc.GetJob(), JobVersion: vm.Alloc.GetJobVersion(), Task: vm.Task.GetName(), Definition: definition, Settings: settings,
	}
	reserved, size := make([]uint64, len(vm.Volumes)), 0
	for i, v := range vm.Volumes {
		if size += proto.Size(v) + proto.Size(partOf(s, i)); size > maxVMRecords {
			return problem.New(problem.Exhausted, "name", "the records of the VM's snapshots have reached the limit of %d KiB", maxVMRecords>>10).
				WithRemedy("delete a snapshot of the VM or of its volumes")
		}
		m.awaitIdle(ctx, v)
		survey, err := m.surveyVolume(ctx, v)
		if err != nil {
			return problem.From(err)
		}
		if reserved[i] = survey.GetSnapshotMib(); reserved[i] == 0 {
			return problem.New(problem.Unsupported, "alloc_id", "volume %s is in storage pool %s, which has no snapshots", v.GetName(), v.GetState().GetPool()).
				WithRemedy("move the volume to another pool, or create a backup, from which a clone can start too")
		}
	}
	if s.GetMemory() {
		reserved[0] += vm.Task.GetResources().GetMemoryMib()
	}
	first, err := m.operateVM(ctx, vm, s, func(_ *state.View, i int, v *berthv1.Volume) (*berthv1.VolumeOperation, error) {
		if len(volumerules.VMSnapshotsOn(v)) >= maxVMSnapshots {
			return nil, problem.New(problem.Exhausted, "name", "the VM has reached the limit of %d snapshots", maxVMSnapshots).WithRemedy("delete a snapshot")
		}
		return &berthv1.VolumeOperation{Action: berthv1.VolumeOperation_snapshot, Name: name, SnapshotId: s.GetId(), ReservedMib: reserved[i]}, nil
	})
	if err == nil && volumerules.PartOn(first, s) != nil {
		return nil
	}
	return cmp.Or(noSpaceForVM(err), error(problem.New(problem.Conflict, "name", "snapshot %q was not taken, or was deleted meanwhile", name).WithRemedy("try again")))
}

func noSpaceForVM(err error) error {
	if !problem.Is(err, problem.Exhausted) || problem.From(err).Field != "size" {
		return err
	}
	return problem.New(problem.Exhausted, "name", "no space for a snapshot of the VM: %s", problem.From(err).Reason).
		WithRemedy("delete snapshots or volumes and empty the recycle bin, or ask an operator for more space")
}

// RevertVM reverts the disks that a VM has in common with a snapshot, and restarts the VM. With resume, the VM continues
// from the snapshot's memory.
func (m *Manager) RevertVM(ctx context.Context, vm *volumerules.VM, name string, s *berthv1.VMSnapshot, resume bool) error {
	s = &berthv1.VMSnapshot{Id: s.GetId(), Job: vm.Alloc.GetJob(), Task: vm.Task.GetName(), OwnDisks: s.GetOwnDisks(), Volumes: vm.Shared(s), Memory: resume}
	_, err := m.operateVM(ctx, vm, s, func(view *state.View, i int, v *berthv1.Volume) (_ *berthv1.VolumeOperation, err error) {
		part := volumerules.PartOn(v, s)
		if part == nil || v.GetStatus() == berthv1.Volume_deleting {
			return nil, volumerules.NoSnapshot(v, name)
		}
		if x := v.GetState(); vm.Returns(v) && volumerules.Deleted(v) { // if the revert is refused, the VM's controller deletes it again
			v.Name, x.DeleteTime, x.ExpireTime, x.Vm, x.VmId = volumerules.Name(v), nil, nil, vm.Alloc.GetJob(), vm.Reverted.VMID
		}
		op := &berthv1.VMOperation{}
		if i == 0 {
			err = addSettings(op, vm.Reverted)
		}
		return &berthv1.VolumeOperation{Action: berthv1.VolumeOperation_revert, Name: part.GetName(), Vm: op}, cmp.Or(err, checkSoleUser(view, v, vm))
	})
	return err
}

// addSettings adds the changes to a VM's settings, which may be nil, to the operation of its first volume.
func addSettings(op *berthv1.VMOperation, r *volumerules.Reverted) (err error) {
	if r == nil {
		return nil
	}
	if op.RemovedDisks, op.RemovedNetworks = r.RemovedDisks, r.RemovedNetworks; r.Spec != nil {
		spec := proto.CloneOf(r.Spec)
		spec.UserData, op.SpecRevision = "", r.Revision
		op.Spec, err = proto.Marshal(spec)
	}
	return err
}

func checkSoleUser(view *state.View, v *berthv1.Volume, vm *volumerules.VM) error {
	for _, c := range volumerules.Claims(view, v) {
		if c.Alloc.GetId() != vm.Alloc.GetId() {
			return problem.New(problem.Conflict, "name", "volume %s is also in use by %s", v.GetName(), c.Alloc.Name()).WithRemedy("stop it, or wait for the migration to finish")
		}
	}
	return nil
}

// awaitIdle waits until a volume has no brief operation. The caller's own check reports one that remains.
func (m *Manager) awaitIdle(ctx context.Context, v *berthv1.Volume) {
	_, _ = m.await(ctx, v, stepCount, hasNoBriefOperation)
}

// operateVM starts an operation on the volumes of s, and returns the first of them when it has ended.
func (m *Manager) operateVM(ctx context.Context, vm *volumerules.VM, s *berthv1.VMSnapshot,
	opFor func(*state.View, int, *berthv1.Volume) (*berthv1.VolumeOperation, error),
) (first *berthv1.Volume, err error) {
	unopened := false // an incomplete volume keeps the VM from opening the others
	for i, v := range vm.Volumes {
		m.awaitIdle(ctx, v)
		if err := volumerules.Incomplete(v); err != nil && !slices.Contains(s.GetVolumes(), vm.Parts[i]) {
			return nil, err.WithRemedy("use a backup or a snapshot that includes it, or remove the disk and replace the allocation")
		}
		unopened = unopened || v.GetState().GetRestore().Incomplete()
	}
	id := rand.Text()
	err = m.updateAll(ctx, vm.Alloc.GetNamespace(), s.GetVolumes(), func(view *state.View, all []*berthv1.Volume) error {
		for i, v := range all {
			op, err := opFor(view, i, v)
			if err != nil {
				return err
			}
			op.NodeId, op.Vm = vm.Alloc.GetNodeId(), cmp.Or(op.GetVm(), &berthv1.VMOperation{})
			if op.Vm.Id, op.Vm.AllocId = id, vm.Alloc.GetId(); i == 0 {
				op.Vm.Snapshot = s
			}
			if err := checkOperation(view, v, op); err != nil {
				return err
			}
			unused := (vm.Returns(v) || unopened) && len(v.GetState().GetWriters()) == 0
			if w := volumerules.WriterOf(v, vm.Alloc.GetId()); !unused && (w == nil || w.GetFenceTime() != nil) {
				return problem.New(problem.Conflict, "alloc_id", "the VM does not have volume %s open", v.GetName()).WithRemedy("wait until the VM has started")
			}
			if v.State.Operation = op; op.GetVm().GetRestore() != nil {
				v.StatusReason = "" // from now on, it is what the restore waits for
			}
		}
		first = all[0]
		return m.note(first, stepOperation, nil)
	})
	if err != nil {
		return nil, err
	}
	return m.await(ctx, first, stepOperation, func(v *berthv1.Volume) bool { return v.GetState().GetOperation().GetVm().GetId() != id })
}

// partOf returns a snapshot as its i-th volume stores it.
func partOf(s *berthv1.VMSnapshot, i int) *berthv1.VMSnapshot {
	if s = proto.CloneOf(s); i > 0 {
		s.Definition, s.Settings, s.Description = nil, nil, ""
	}
	return s
}

// DeleteVMSnapshot deletes a snapshot from its volumes, including those that the VM no longer has.
func (m *Manager) DeleteVMSnapshot(ctx context.Context, namespace, name string, s *berthv1.VMSnapshot) error {
	has := func(v *berthv1.Volume) bool { return volumerules.PartOn(v, s) != nil }
	var parts []*berthv1.VMSnapshotVolume
	for _, part := range s.GetVolumes() {
		view := m.cfg.Store.View()
		// A part that is out of reach stays with its volume, from which it can be deleted later.
		if v := volumerules.VolumeOfPart(view, namespace, part); has(v) && !volumerules.Deleted(v) && (v.GetNodeId() == "" || !view.Node(v.GetNodeId()).Silent()) {
			m.awaitIdle(ctx, v)
			parts = append(parts, part)
		}
	}
	if len(parts) == 0 {
		return problem.New(problem.Conflict, "name", "no volume of snapshot %q can be reached", name).WithRemedy("try again when the VM's node is ready")
	}
	var begun []*berthv1.Volume
	err := m.updateAll(ctx, namespace, parts, func(view *state.View, all []*berthv1.Volume) (err error) {
		for _, v := range all {
			op := &berthv1.VolumeOperation{Action: berthv1.VolumeOperation_delete_snapshot, Name: volumerules.PartOn(v, s).GetName()}
			if !has(v) {
				return volumerules.NoSnapshot(v, name)
			}
			if op.NodeId, err = nodeFor(view, v); err != nil {
				return err
			}
			if err := cmp.Or(checkIdle(v), checkNotCloned(view, v)); err != nil {
				return err
			}
			v.State.Operation = op
			_ = m.note(v, stepOperation, nil)
		}
		begun = all
		return nil
	})
	for _, v := range begun {
		if err == nil {
			part := v.GetState().GetOperation().GetName()
			_, err = m.await(ctx, v, stepOperation, func(v *berthv1.Volume) bool { return v.GetState().GetOperation().GetName() != part })
		}
	}
	return err
}

// performVM sends the order for the operation of a VM, and records the result.
func (m *Manager) performVM(ctx context.Context, view *state.View, v *berthv1.Volume) (time.Duration, error) {
	op := v.GetState().GetOperation()
	parts, reverts := op.GetVm().GetSnapshot().GetVolumes(), op.GetAction() == berthv1.VolumeOperation_revert
	if len(parts) == 0 || parts[0].GetVolumeId() != v.GetState().GetId() {
		return 0, nil
	}
	if wait := m.backoff(v, stepOperation); wait > 0 {
		return wait, nil
	}
	if _, deleting := m.deletingBackups.Load(repositoryOfRestore(m.cfg.Store.View(), v)); deleting {
		return recheck, nil
	}
	begun := reverts && !op.GetVm().GetRestore().GetVerifying() // an earlier order may have changed a volume
	if view.Node(op.GetNodeId()).Silent() {
		return m.reassignVM(ctx, view, v)
	}
	order := &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_snapshot_vm, Name: op.GetName(), Vm: proto.CloneOf(op.GetVm())}
	if order.Vm.Snapshot.Definition = nil; reverts {
		order.Action, order.Name = berthv1.VolumeOrder_revert_vm, cmp.Or(volumerules.VMSnapshotName(volumerules.SnapshotOf(v, op.GetName())), op.GetName())
	}
	if err := m.addRestoreAccess(view, order); err != nil && begun {
		return m.failed(ctx, v, stepOperation, err)
	} else if err != nil {
		return 0, m.finishVM(ctx, v, nil, refused(err))
	}
	for _, part := range parts {
		member := volumerules.VolumeOfPart(view, v.GetNamespace(), part)
		if member == nil {
			return 0, errNotFound(v.GetNamespace(), part.GetVolume()) // a busy volume cannot be deleted
		}
		access, err := m.access(view, member)
		if err != nil && begun {
			return m.failed(ctx, v, stepOperation, err)
		} else if err != nil {
			return 0, m.finishVM(ctx, v, nil, refused(err))
		}
		order.Volumes = append(order.Volumes, access)
	}
	result, err := m.sendRestoring(ctx, v, op.GetNodeId(), order)
	switch {
	case err != nil && !hadNoEffect(err):
		return 0, err
	case result.GetUnfinished() != "" && op.GetVm().GetRestore() != nil:
		return m.failed(ctx, v, stepOperation, errors.New("retrying after an error: "+result.GetUnfinished()))
	case result.GetUnfinished() != "":
		return m.failed(ctx, v, stepOperation, errors.New("the revert of its VM is retried: "+result.GetUnfinished()))
	case err == nil && len(op.GetVm().GetSpec()) > 0: // before the operation ends, so that the next leader repeats it
		if err := m.Redefine(ctx, v.GetNamespace(), op.GetVm()); err != nil {
			return 0, err
		}
	case err == nil && !reverts && len(result.GetSnapshots()) != len(parts):
		err = refused(problem.New(problem.Internal, "", "the agent reported %d snapshots for %d volumes", len(result.GetSnapshots()), len(parts)))
	}
	return 0, m.finishVM(ctx, v, result, err)
}

// reassignVM is like reassign for the operation of a VM.
func (m *Manager) reassignVM(ctx context.Context, view *state.View, v *berthv1.Volume) (time.Duration, error) {
	op := v.GetState().GetOperation()
	node, parts := view.Node(op.GetNodeId()), op.GetVm().GetSnapshot().GetVolumes()
	local := slices.ContainsFunc(parts, func(p *berthv1.VMSnapshotVolume) bool {
		return volumerules.VolumeOfPart(view, v.GetNamespace(), p).GetNodeId() != ""
	})
	switch {
	case op.GetVm().GetRestore().GetVerifying():
		return 0, m.finishVM(ctx, v, nil, refused(problem.New(problem.Conflict, "node", "the VM's node stopped responding while it verified the backup").
			WithRemedy("try again when the node is ready")))
	case op.GetAction() != berthv1.VolumeOperation_revert || node == nil && local:
		return 0, m.finishVM(ctx, v, nil, refused(problem.New(problem.Conflict, "node", "the VM's node stopped responding during the %s", op.GetAction()).
			WithRemedy("try again when the node is ready")))
	case node != nil:
		return m.reassign(ctx, view, v, stepOperation)
	}
	return 0, m.updateAll(ctx, v.GetNamespace(), parts, func(view *state.View, all []*berthv1.Volume) error {
		next, err := nodeIn(view, volumerules.PlaceOf(v), op.GetVm().GetId(), func(n *berthv1.Node) bool {
			return !slices.ContainsFunc(all, func(v *berthv1.Volume) bool { return !(volumerules.Pool{Name: v.GetState().GetPool()}).Serves(n) })
		})
		for _, member := range all {
			if x := member.GetState().GetOperation(); x.GetVm().GetId() == op.GetVm().GetId() {
				x.NodeId, x.Vm.AllocId = next, ""
			}
		}
		return err
	})
}

// finishVM records the outcome of the operation of a VM, whose first volume is v.
func (m *Manager) finishVM(ctx context.Context, v *berthv1.Volume, result *berthv1.VolumeResult, failure error) error {
	op := v.GetState().GetOperation().GetVm()
	s := proto.CloneOf(op.GetSnapshot())
	s.Time, s.OwnDisks = timestamppb.Now(), result.GetOwnDisks()
	_ = m.note(v, stepOperation, failure)
	return m.updateAll(ctx, v.GetNamespace(), s.GetVolumes(), func(view *state.View, all []*berthv1.Volume) error {
		recorded := view.FeatureLevel() >= volumerules.RestoreLevel
		for i, next := range all {
			own := next.GetState().GetOperation()
			if own.GetVm().GetId() != op.GetId() {
				continue
			}
			mayHaveWritten := own.GetAction() == berthv1.VolumeOperation_revert && !own.GetVm().GetRestore().GetVerifying()
			switch next.State.Operation, next.StatusReason = nil, ""; {
			case failure != nil && recorded && (op.GetAllocId() == "" || mayHaveWritten && view.Node(own.GetNodeId()) == nil):
				recordUnsuccessful(next, op, true, "its node was removed, and no other could continue: "+reasonOf(failure))
			case failure != nil && recorded && op.GetRestore() != nil:
				recordUnsuccessful(next, op, false, reasonOf(failure))
			case failure != nil && op.GetAllocId() == "":
				next.StatusReason = "its node was removed during a revert or restore, so the content may be incomplete; repeat that, or restore another backup: " + reasonOf(failure)
			case failure != nil:
			case op.GetRestore() != nil:
				next.State.Blank, next.State.BlankInDoubt, next.State.Restore = false, false, nil
			case own.GetAction() == berthv1.VolumeOperation_revert:
				recordRevert(next, own.GetName())
			default:
				recordSnapshot(next, own, result.GetSnapshots()[i]).Vm = partOf(s, i)
				volumerules.PackDefinitions(next)
			}
		}
		return nil
	})
}
