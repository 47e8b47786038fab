package slurm

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// ReasonStoppedByUser is the Alloc.desired_reason of scontrol requeue and berth alloc stop. It is stored, and must not change.
const ReasonStoppedByUser = "stopped by a user"

// Interruption returns the state of a run that a preemption, the loss of a node or a requeue has ended. For other
// runs, it returns the zero value.
func Interruption(a *berthv1.Alloc) berthv1.SlurmRecord_State {
	switch {
	case a.GetDesired() == berthv1.Alloc_evict:
		return berthv1.SlurmRecord_preempted
	case a.GetMoved() || a.GetDesiredReason() == ReasonStoppedByUser:
		return berthv1.SlurmRecord_requeued
	case a.GetStatus() == berthv1.Alloc_lost || a.GetStopCause() > berthv1.Alloc_gang_failed:
		return berthv1.SlurmRecord_node_fail
	}
	return 0
}
