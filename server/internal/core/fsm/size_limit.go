package fsm

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
)

// SizeLimit returns the maximum encoded size of the entry in bytes. It is MaxEntry, except for:
//
//   - jobs, which cannot be split;
//   - plans and reports, which are split at MaxEntry, but in which a single item may repeat parts
//     of a large job;
//   - re-encrypted variables, because encryption enlarges a variable that may already fill an
//     entry;
//   - machines, which can have a large inventory;
//   - the places of nodes, which are set all or none;
//   - the volume that stores a deleted VM, whose resource may already fill an entry.
func SizeLimit(e *berthv1.LogEntry) int {
	if e.GetPoolVolumeChanged().GetVolume().GetState().GetDeletedVm() != nil || e.GetNodePlacesSet() != nil {
		return consensus.MaxLargeEntry
	}
	if jobOf(e) != nil || e.GetPlan() != nil || e.GetAllocsReported() != nil || e.GetVariableReencrypted() != nil || e.GetMachineChanged() != nil {
		return consensus.MaxLargeEntry
	}
	return MaxEntry
}

func jobOf(e *berthv1.LogEntry) *berthv1.Job {
	if job := e.GetJobRegistered().GetJob(); job != nil {
		return job
	}
	return e.GetScheduleRun().GetChild()
}
