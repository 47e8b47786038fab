package volumes

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// maxSnapshots keeps a volume's record small. It exceeds the largest number that a policy keeps.
	maxSnapshots = 256
	snapshotTime = "20060102-150405"
)

var operationOrders = map[berthv1.VolumeOperation_Action]berthv1.VolumeOrder_Action{
	berthv1.VolumeOperation_update:          berthv1.VolumeOrder_update,
	berthv1.VolumeOperation_snapshot:        berthv1.VolumeOrder_snapshot,
	berthv1.VolumeOperation_delete_snapshot: berthv1.VolumeOrder_delete_snapshot,
	berthv1.VolumeOperation_revert:          berthv1.VolumeOrder_revert,
}

// Operate takes, deletes or reverts to a snapshot, and returns the volume afterwards. A new snapshot
// without a name is named after the time.
func (m *Manager) Operate(ctx context.Context, v *berthv1.Volume, action berthv1.VolumeOperation_Action, name string) (*berthv1.Volume, string, error) {
	if action == berthv1.VolumeOperation_snapshot {
		name = cmp.Or(name, time.Now().UTC().Format(snapshotTime))
	}
	if err := checkSnapshotName("item", name); err != nil {
		return nil, "", err
	}
	if _, err := m.await(ctx, v, stepCount, hasNoBriefOperation); err != nil {
		return nil, "", problem.From(cmp.Or(volumerules.Busy(v), problem.From(err)))
	}
	op := &berthv1.VolumeOperation{Action: action, Name: name}
	_ = m.note(v, stepOperation, nil)
	if _, err := m.begin(ctx, v, op); err != nil {
		return nil, "", err
	}
	v, err := m.await(ctx, v, stepOperation, func(v *berthv1.Volume) bool { return v.GetState().GetOperation().GetName() != name })
	return v, name, err
}

// hasNoBriefOperation reports whether a new operation has nothing to wait for. A restore can take hours, so the
// new one is refused instead.
func hasNoBriefOperation(v *berthv1.Volume) bool {
	op := v.GetState().GetOperation()
	return op == nil || op.GetVm().GetRestore() != nil
}

func checkSnapshotName(field, name string) error {
	if berthv1.ValidVolumeName(name) {
		return nil
	}
	return problem.New(problem.Invalid, field, "invalid snapshot name %.80q", name).
		WithRemedy(`use at most 63 letters, digits, "-", "_" and ".", with a letter or digit at both ends`)
}

// begin records an operation and its node.
func (m *Manager) begin(ctx context.Context, v *berthv1.Volume, op *berthv1.VolumeOperation) (*berthv1.Volume, error) {
	if op.GetAction() == berthv1.VolumeOperation_snapshot {
		if err := m.prepareSnapshot(ctx, v, op); err != nil {
			return nil, err
		}
	}
	begun, err := m.update(ctx, v, func(view *state.View, next *berthv1.Volume) (err error) {
		if err := checkOperation(view, next, op); err != nil {
			return err
		}
		if err := m.checkNotBackingUp(next, op); err != nil {
			return err
		}
		if s := volumerules.SnapshotOf(next, op.GetName()); op.GetAction() == berthv1.VolumeOperation_snapshot && volumerules.YieldsName(s) {
			s.Name = s.GetId()
		}
		next.State.Operation = proto.CloneOf(op)
		if op.GetAction() == berthv1.VolumeOperation_revert && view.FeatureLevel() >= berthv1.VMHardwareLevel {
			next.State.RevertTime = timestamppb.Now()
		}
		if op.GetScheduled() && op.GetAction() == berthv1.VolumeOperation_snapshot {
			next.State.SnapshotTime = timestamppb.Now()
		}
		next.State.Operation.NodeId, err = nodeFor(view, next)
		return err
	})
	return begun, noSpaceFor("a snapshot", v, err)
}

// checkNotBackingUp refuses to revert a shared volume whose files another node may be copying for a backup.
func (m *Manager) checkNotBackingUp(v *berthv1.Volume, op *berthv1.VolumeOperation) error {
	if _, running := m.backingUp.Load(v.GetState().GetId()); running && v.GetSpec().GetShared() && op.GetAction() == berthv1.VolumeOperation_revert {
		return problem.New(problem.Conflict, "name", "a backup of volume %s is running", v.GetName()).WithRemedy("wait until it has finished")
	}
	return nil
}

func errSnapshotExists(v *berthv1.Volume, name string) error {
	return problem.New(problem.Exists, "item", "volume %s already has a snapshot %q", v.GetName(), name).WithRemedy("choose another name")
}

// checkIdle returns an error unless an operation can begin on a volume.
func checkIdle(v *berthv1.Volume) error {
	if volumerules.Deleted(v) {
		return errNotFound(v.GetNamespace(), volumerules.Name(v))
	}
	if err := volumerules.Busy(v); err != nil {
		return err
	}
	return nil
}

func checkOperation(view *state.View, v *berthv1.Volume, op *berthv1.VolumeOperation) error {
	if err := checkIdle(v); err != nil {
		return err
	}
	if volumerules.IsDirectory(v) {
		return volumerules.NeedsSize(v, "have snapshots")
	}
	exists := volumerules.SnapshotOf(v, op.GetName()) != nil
	switch action := op.GetAction(); {
	case action == berthv1.VolumeOperation_update:
		return nil
	case op.GetVm().GetRestore() != nil:
		return checkNotCloned(view, v)
	case action == berthv1.VolumeOperation_snapshot && v.GetState().GetRestore().Incomplete():
		return volumerules.Incomplete(v)
	case action != berthv1.VolumeOperation_snapshot && !exists:
		return volumerules.NoSnapshot(v, op.GetName())
	case action == berthv1.VolumeOperation_revert:
		if err := volumerules.CheckSnapshot(v, op.GetName()); err != nil {
			return err
		}
		if op.GetVm() != nil { // the order stops the VM
			return checkNotCloned(view, v)
		}
		return checkUnused(view, v, false)
	case action == berthv1.VolumeOperation_delete_snapshot:
		part := volumerules.SnapshotOf(v, op.GetName())
		of := part.GetVm()
		for _, c := range volumerules.Claims(view, v) {
			if of != nil && !of.GetTemporary() && c.Alloc.GetJob() == of.GetJob() {
				command, vm := problem.Command("berth alloc snapshot delete"), c.Alloc.GetId()
				if view.Job(c.Alloc.GetNamespace(), of.GetJob()).OwnedByVM() {
					command, vm = "berth vm snapshot delete", of.GetJob()
				}
				return problem.New(problem.Conflict, "item", "snapshot %q of volume %s is part of a snapshot of %s", op.GetName(), v.GetName(), c.Alloc.Name()).
					WithRemedy("delete all of it with %s %s %s", command, vm, volumerules.VMSnapshotName(part))
			}
		}
		return checkNotCloned(view, v)
	case op.GetVm() != nil && slices.ContainsFunc(volumerules.VMSnapshotsOn(v), func(s *berthv1.VolumeSnapshot) bool { return volumerules.VMSnapshotName(s) == op.GetName() }):
		return problem.New(problem.Exists, "name", "the VM already has a snapshot %q", op.GetName()).WithRemedy("choose another name")
	case exists && (op.GetVm() != nil || !volumerules.YieldsName(volumerules.SnapshotOf(v, op.GetName()))):
		return errSnapshotExists(v, op.GetName())
	case len(v.GetState().GetSnapshots()) >= maxSnapshots:
		return problem.New(problem.Exhausted, "name", "volume %s has reached the limit of %d snapshots", v.GetName(), maxSnapshots).WithRemedy("delete a snapshot")
	case exists: // a clone names its source's snapshot
		return checkNotCloned(view, v)
	}
	return nil
}

// perform sends the order for a volume's operation, and records the result.
func (m *Manager) perform(ctx context.Context, view *state.View, v *berthv1.Volume) (time.Duration, error) {
	op, s := v.GetState().GetOperation(), stepOperation
	if op.GetVm() != nil {
		return m.performVM(ctx, view, v)
	} else if op.GetAction() == berthv1.VolumeOperation_update {
		s = stepUpdate
	}
	if view.Node(op.GetNodeId()).Silent() {
		return m.reassign(ctx, view, v, s)
	}
	name := cmp.Or(op.GetSnapshotId(), volumerules.StoredName(volumerules.SnapshotOf(v, op.GetName())), op.GetName())
	result, err := m.order(ctx, view, v, op.GetNodeId(), &berthv1.VolumeOrder{Action: operationOrders[op.GetAction()], Name: name})
	if err != nil && !hadNoEffect(err) {
		return 0, err
	}
	return 0, m.finish(ctx, v, s, result, err)
}

// reassign handles an operation whose node has gone silent. Only a revert must be completed, because it
// may have replaced part of the content. The node may still be writing, so it must return or be removed.
func (m *Manager) reassign(ctx context.Context, view *state.View, v *berthv1.Volume, s step) (time.Duration, error) {
	op := v.GetState().GetOperation()
	node := view.Node(op.GetNodeId())
	switch {
	case op.GetAction() != berthv1.VolumeOperation_revert || node == nil && v.GetNodeId() != "":
		return 0, m.finish(ctx, v, s, nil, refused(problem.New(problem.Conflict, "node", "the volume's node stopped responding during the operation %s", op.GetAction()).
			WithRemedy("try again when the node is ready")))
	case node != nil:
		return recheck, m.set(ctx, v, func(next *berthv1.Volume) {
			next.StatusReason = "the revert continues when node " + node.GetName() + " returns or is removed"
		})
	}
	_, err := m.update(ctx, v, func(view *state.View, next *berthv1.Volume) (err error) {
		next.State.Operation.NodeId, err = nodeFor(view, next)
		return err
	})
	return 0, err
}

// finish records the outcome of the operation in v.
func (m *Manager) finish(ctx context.Context, v *berthv1.Volume, s step, result *berthv1.VolumeResult, failure error) error {
	op := v.GetState().GetOperation()
	_ = m.note(v, s, failure)
	return m.set(ctx, v, func(next *berthv1.Volume) {
		x, reason := next.GetState(), ""
		if x.Operation = nil; failure != nil {
			reason = reasonOf(failure)
		}
		switch {
		case op.GetScheduled():
			x.SnapshotError = reason
		case s == stepUpdate || failure == nil:
			next.StatusReason = reason
		}
		switch action := op.GetAction(); {
		case failure != nil:
		case action == berthv1.VolumeOperation_update:
			applied := copyOf(v, nil)
			applied.State.Outdated = false
			volumerules.SetSpec(applied, next.GetSpec()) // the settings may have changed again
			x.SizeMib, x.Outdated = v.GetSpec().GetSizeMib(), applied.GetState().GetOutdated()
		case action == berthv1.VolumeOperation_snapshot:
			recordSnapshot(next, op, result.GetSnapshot())
		case action == berthv1.VolumeOperation_delete_snapshot:
			volumerules.RemoveSnapshot(next, op.GetName())
		default:
			recordRevert(next, op.GetName())
		}
	})
}

// recordSnapshot adds the snapshot that an operation has taken.
func recordSnapshot(v *berthv1.Volume, op *berthv1.VolumeOperation, result *berthv1.VolumeSnapshot) *berthv1.VolumeSnapshot {
	x := v.GetState()
	taken := &berthv1.VolumeSnapshot{
		Name: op.GetName(), Id: op.GetSnapshotId(), CreateTime: timestamppb.Now(), Scheduled: op.GetScheduled(), Handle: result.GetHandle(),
		SizeMib: max(x.GetSizeMib(), result.GetSizeMib()), // a failed resize may have grown the image
	}
	if x.Snapshots = append(x.Snapshots, taken); taken.GetId() != "" {
		taken.UsedMib = cmp.Or(result.GetUsedMib(), op.GetReservedMib())
	}
	return taken
}

// recordRevert resets a volume to the size of a snapshot, from which it grows back.
func recordRevert(v *berthv1.Volume, name string) {
	x := v.GetState()
	x.SizeMib, x.Restore = volumerules.SnapshotOf(v, name).GetSizeMib(), nil
	x.Outdated = x.GetOutdated() || x.GetSizeMib() < v.GetSpec().GetSizeMib()
}

// nextRun returns the first time of a schedule after last, or the zero time.
func nextRun(expression string, last *timestamppb.Timestamp) time.Time {
	schedule, err := cron.Parse([]string{expression}, "UTC")
	if expression == "" || err != nil {
		return time.Time{}
	}
	return schedule.Next(last.AsTime())
}

// scheduleSnapshots deletes the scheduled snapshots that the policy no longer keeps, and takes one that
// is due. Missed times are not made up for.
func (m *Manager) scheduleSnapshots(ctx context.Context, v *berthv1.Volume) (time.Duration, error) {
	due := nextRun(v.GetSpec().GetSnapshot().GetSchedule(), cmp.Or(v.GetState().GetSnapshotTime(), v.GetCreateTime()))
	if wait := m.backoff(v, stepOperation); wait > 0 || due.IsZero() {
		return wait, nil
	}
	wait := time.Until(due)
	begun, err := beginScheduled(v, wait <= 0, func(op *berthv1.VolumeOperation) error {
		_, err := m.begin(ctx, v, op)
		return err
	})
	if err != nil {
		_ = m.note(v, stepOperation, err)
		return m.backoff(v, stepOperation), m.set(ctx, v, func(next *berthv1.Volume) { next.State.SnapshotError = reasonOf(err) })
	} else if !begun {
		return wait, nil
	}
	return 0, nil
}

// beginScheduled calls begin with the next operation of a volume's snapshot policy, and reports whether there
// was one. A snapshot that is due precedes the last deletion, unless it needs the space.
func beginScheduled(v *berthv1.Volume, due bool, begin func(*berthv1.VolumeOperation) error) (bool, error) {
	all, keep := v.GetState().GetSnapshots(), int(v.GetSpec().GetSnapshot().GetKeep())
	scheduled := slices.DeleteFunc(slices.Clone(all), func(s *berthv1.VolumeSnapshot) bool { return !s.GetScheduled() })
	expired := len(scheduled) > max(keep, 1)
	if due && (!expired || len(all) < maxSnapshots && len(scheduled) <= keep+1) {
		err := begin(&berthv1.VolumeOperation{Action: berthv1.VolumeOperation_snapshot, Name: "auto-" + time.Now().UTC().Format(snapshotTime), Scheduled: true})
		if !expired || !problem.Is(err, problem.Exhausted) {
			return true, err
		}
	}
	if !expired {
		return false, nil
	}
	return true, begin(&berthv1.VolumeOperation{Action: berthv1.VolumeOperation_delete_snapshot, Name: scheduled[0].GetName(), Scheduled: true})
}
