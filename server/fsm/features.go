package fsm

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/consensus"
)

// LargeJobLevel is the feature level from which an entry that carries a job may exceed MaxEntry.
const LargeJobLevel = 2

// SizeLimit returns the maximum encoded size of the entry in bytes.
func SizeLimit(e *berthv1.LogEntry) int {
	if jobOf(e) != nil {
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

// RequirementOf returns the feature level that the cluster needs before the entry is proposed.
func RequirementOf(e *berthv1.LogEntry) berthv1.Requirement {
	r := berthv1.RequirementOf(e)
	if r.Level < LargeJobLevel && jobOf(e) != nil && proto.Size(e) > MaxEntry {
		return berthv1.Requirement{Level: LargeJobLevel, Feature: fmt.Sprintf("a job larger than %d KiB", MaxEntry>>10)}
	}
	return r
}
