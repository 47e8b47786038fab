package volumerules

import (
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// RestoreLevel is the feature level from which a restore records its phase, and can be cancelled.
const RestoreLevel = 5

// failureShown is how long the status of a volume has a restore that failed without changing it.
const failureShown = 24 * time.Hour

// Incomplete returns an error if a restore or a revert has left a volume partly written, or nil.
func Incomplete(v *berthv1.Volume) *problem.Error {
	if !v.GetState().GetRestore().Incomplete() {
		return nil
	}
	return problem.New(problem.Conflict, "name", "volume %s is incomplete, because a restore or a revert has not finished writing it", Name(v)).
		WithRemedy("restore a backup over it, revert it to a snapshot, or delete it")
}

// FirstOfOperation returns the volume whose controller performs the operation of a VM in which v takes part.
func FirstOfOperation(s State, v *berthv1.Volume) *berthv1.Volume {
	op := v.GetState().GetOperation().GetVm()
	if op != nil && op.GetSnapshot() == nil {
		for other := range s.Volumes(v.GetNamespace()) {
			if x := other.GetState().GetOperation().GetVm(); x.GetId() == op.GetId() && x.GetSnapshot() != nil {
				return other
			}
		}
	}
	return v
}

// RestoreOf describes the restore of a volume, which may be nil, that is unfinished or has not succeeded. It
// returns nil if there is none, and never has the progress.
func RestoreOf(s State, v *berthv1.Volume, now time.Time) *berthv1.RestoreStatus {
	switch ended := v.GetState().GetRestore(); {
	case v.GetState().GetOperation().GetVm().GetRestore() != nil:
		return restoreInPlace(s, FirstOfOperation(s, v))
	case v.GetStatus() == berthv1.Volume_creating && v.GetSpec().GetRestore() != "":
		_, id, _ := strings.Cut(v.GetSpec().GetRestore(), "@")
		r := &berthv1.RestoreStatus{Phase: berthv1.RestoreStatus_creating, BackupId: id, Volumes: []string{v.GetName()}, Time: v.GetCreateTime(), Reason: v.GetStatusReason()}
		return summarized(r, "restoring volume %s from backup %s", v.GetName(), v.GetSpec().GetRestore())
	case ended.Incomplete():
		return summarized(proto.CloneOf(ended), "volume %s is incomplete, and is unusable until a restore or a revert succeeds", Name(v))
	case ended != nil && now.Sub(ended.GetTime().AsTime()) < failureShown:
		return summarized(proto.CloneOf(ended), "the restore of backup %s has ended without changing a disk", ended.GetBackupId())
	}
	return nil
}

func restoreInPlace(s State, first *berthv1.Volume) *berthv1.RestoreStatus {
	op := first.GetState().GetOperation()
	source := op.GetVm().GetRestore()
	r := &berthv1.RestoreStatus{BackupId: source.GetId(), Volumes: VolumeNames(op.GetVm()), Time: source.GetStartTime(), Reason: first.GetStatusReason()}
	if node := s.Node(op.GetNodeId()); node != nil && node.Silent() {
		r.Reason = fmt.Sprintf("waiting for node %s, which is %s", node.GetName(), node.GetStatus())
	}
	from := "target " + source.GetTarget()
	if source.GetTarget() == "" {
		from = "the node's destination"
	}
	if source.GetVerifying() {
		return summarized(r, "restoring backup %s from %s: verifying it before any disk is changed", source.GetId(), from)
	}
	r.Phase = berthv1.RestoreStatus_writing
	return summarized(r, "restoring backup %s from %s: writing the disks", source.GetId(), from)
}

// summarized sets the summary of r to a text that is followed by its reason.
func summarized(r *berthv1.RestoreStatus, format string, args ...any) *berthv1.RestoreStatus {
	if r.Summary = fmt.Sprintf(format, args...); r.GetReason() != "" {
		r.Summary += "; " + r.GetReason()
	}
	return r
}

// VolumeNames returns the names of the volumes in the operation of a VM's first volume.
func VolumeNames(op *berthv1.VMOperation) (names []string) {
	for _, part := range op.GetSnapshot().GetVolumes() {
		names = append(names, part.GetVolume())
	}
	return names
}

// RestoreAmong returns the most important result of RestoreOf for some volumes, or nil.
func RestoreAmong(s State, namespace string, volumes []string, now time.Time) (found *berthv1.RestoreStatus) {
	for _, name := range volumes {
		if r := RestoreOf(s, Find(s, namespace, name), now); r != nil && (found == nil || r.GetPhase() < found.GetPhase()) {
			found = r
		}
	}
	return found
}

// RestoreOfAlloc is RestoreAmong for the volumes of an allocation that has not terminated.
func RestoreOfAlloc(s State, a *berthv1.Alloc, now time.Time) *berthv1.RestoreStatus {
	var names []string
	for _, grant := range a.GetAssignment().GetVolumes() {
		if grant.GetPool() != "" && !a.Terminal() {
			names = append(names, grant.GetName())
		}
	}
	return RestoreAmong(s, a.GetNamespace(), names, now)
}
