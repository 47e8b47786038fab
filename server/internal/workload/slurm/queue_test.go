package slurm

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOnlyWaitingRecordsGetTheExpectedStart(t *testing.T) {
	waiting, running := &berthv1.SlurmRecord{Reason: "Resources"}, &berthv1.SlurmRecord{State: berthv1.SlurmRecord_running}
	jobs := map[string]*berthv1.SlurmJobStatus{"slurm-1": {Namespace: "lab", Records: []*berthv1.SlurmRecord{running, waiting}}}
	start := timestamppb.Now()
	applyQueue(jobs, &berthv1.Queue{Jobs: []*berthv1.QueuedJob{{Namespace: "lab", Job: "slurm-1", Reason: berthv1.QueuedJob_behind, ExpectedStart: start}}})
	if waiting.GetExpectedStart() != start || running.GetExpectedStart() != nil {
		t.Errorf("got %v", jobs)
	}
}
