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

func TestBeginTimeRemainsWithoutAForecast(t *testing.T) {
	begin := timestamppb.Now()
	deferred, capped := &berthv1.SlurmRecord{Reason: "BeginTime", ExpectedStart: begin}, &berthv1.SlurmRecord{Reason: "Resources"}
	jobs := map[string]*berthv1.SlurmJobStatus{"slurm-1": {Records: []*berthv1.SlurmRecord{deferred}}, "slurm-2": {Records: []*berthv1.SlurmRecord{capped}}}
	applyQueue(jobs, &berthv1.Queue{Jobs: []*berthv1.QueuedJob{{Job: "slurm-1"}, {Job: "slurm-2", Reason: berthv1.QueuedJob_user_limit}}})
	if deferred.GetExpectedStart() != begin || capped.GetReason() != "AssociationJobLimit" {
		t.Errorf("got %v", jobs)
	}
}
