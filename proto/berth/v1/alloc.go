package berthv1

import (
	"cmp"
	"fmt"
	"slices"
)

// Ended reports whether the agent has reported that every task has exited. The grant is then free.
func (a *Alloc) Ended() bool {
	return a.GetStatus() == Alloc_complete || a.GetStatus() == Alloc_failed
}

// HoldsGrant reports whether the allocation still holds its resources. It holds them until all of
// its tasks have exited. A lost allocation holds them too, because it may still be running when
// its node returns.
func (a *Alloc) HoldsGrant() bool { return !a.Ended() }

// Terminal reports whether the allocation is complete, failed or lost.
func (a *Alloc) Terminal() bool { return a.Ended() || a.GetStatus() == Alloc_lost }

// Wanted reports whether the allocation should run.
func (a *Alloc) Wanted() bool { return a.GetDesired() == Alloc_run }

// Ran reports whether any of the allocation's tasks is known to have started.
func (a *Alloc) Ran() bool {
	return slices.ContainsFunc(a.GetTasks(), func(t *TaskState) bool { return t.GetStartTime() != nil })
}

// MovedTo returns the allocation that this one migrated to, or "".
func (a *Alloc) MovedTo() string {
	for _, t := range a.GetTasks() {
		if t.GetMovedTo() != "" {
			return t.GetMovedTo()
		}
	}
	return ""
}

// Awaits reports whether the allocation is the target of an incomplete migration. Until the
// migration completes, it does not count as an instance of its group.
func (a *Alloc) Awaits() bool { return a.GetIncoming() && a.Wanted() && !a.Terminal() && !a.Ran() }

// Collectable reports whether the allocation can be deleted: its tasks have exited, or it is lost
// and its node was removed.
func (a *Alloc) Collectable(nodeExists bool) bool {
	return a.Ended() || (a.GetStatus() == Alloc_lost && !nodeExists)
}

// Name returns the allocation's display name, such as "web.server[2]".
func (a *Alloc) Name() string {
	return fmt.Sprintf("%s.%s[%d]", a.GetJob(), a.GetGroup(), a.GetIndex())
}

// ShallowCopy returns a copy that shares its field values with a. The caller may replace the
// copy's fields, but must not modify the shared values.
func (a *Alloc) ShallowCopy() *Alloc {
	return &Alloc{
		Id: a.GetId(), Namespace: a.GetNamespace(), Job: a.GetJob(), JobVersion: a.GetJobVersion(),
		Group: a.GetGroup(), Index: a.GetIndex(), NodeId: a.GetNodeId(), NodeName: a.GetNodeName(),
		EvalId: a.GetEvalId(), Assignment: a.GetAssignment(),
		Desired: a.GetDesired(), DesiredReason: a.GetDesiredReason(), PreemptedBy: a.GetPreemptedBy(),
		Status: a.GetStatus(), StatusReason: a.GetStatusReason(), StatusTime: a.GetStatusTime(), Tasks: a.GetTasks(),
		PreviousAlloc: a.GetPreviousAlloc(), NextAlloc: a.GetNextAlloc(),
		Reschedules: a.GetReschedules(), RescheduleAfter: a.GetRescheduleAfter(),
		Canary: a.GetCanary(), Health: a.GetHealth(), HealthTime: a.GetHealthTime(), Moved: a.GetMoved(), Incoming: a.GetIncoming(),
		Attempt: a.GetAttempt(), StopCause: a.GetStopCause(), NotMigratedReason: a.GetNotMigratedReason(), Standby: a.GetStandby(), Power: a.GetPower(),
		VmPlatforms: a.GetVmPlatforms(), ImexChannel: cmp.Or(a, &Alloc{}).ImexChannel, Restore: a.GetRestore(),
		CreateTime: a.GetCreateTime(), ModifyTime: a.GetModifyTime(),
		CreateRevision: a.GetCreateRevision(), ModifyRevision: a.GetModifyRevision(), AssignRevision: a.GetAssignRevision(),
	}
}

// Updating reports whether a task has yet to restart with the config of the allocation's job version.
func (a *Alloc) Updating() bool {
	return slices.ContainsFunc(a.GetTasks(), func(t *TaskState) bool { return t.Behind(a.GetJobVersion()) })
}

// Behind reports whether a task that restarts in place has not applied a job version yet.
func (t *TaskState) Behind(version uint64) bool {
	return t.GetUpdate() != nil && t.GetPhase() != TaskState_dead && t.GetUpdate().GetAppliedVersion() < version
}
