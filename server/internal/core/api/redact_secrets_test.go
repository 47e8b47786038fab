package api

import (
	"fmt"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestResponsesOmitSlurmSecrets(t *testing.T) {
	job := &berthv1.Job{Name: "shown", Slurm: &berthv1.SlurmJob{Secrets: &berthv1.SlurmSecrets{Script: []byte("hidden")}}}
	for _, response := range []any{
		job, &berthv1.JobStatus{Job: job}, &berthv1.Event{Item: &berthv1.Event_Job{Job: job}},
		&berthv1.ClaimEvaluationsResponse{Evaluations: []*berthv1.ClaimedEvaluation{{Job: job}}},
	} {
		if text := fmt.Sprint(withoutSlurmSecrets(response)); strings.Contains(text, "hidden") || !strings.Contains(text, "shown") {
			t.Errorf("%T: %s", response, text)
		}
	}
	if job.GetSlurm().GetSecrets() == nil {
		t.Error("the stored job was modified")
	}
}
