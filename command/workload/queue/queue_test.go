package queue

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestQueueReasonListsHeldNodes(t *testing.T) {
	job := &berthv1.QueuedJob{Reason: berthv1.QueuedJob_holding, Detail: "waiting for 1 allocation to finish", HeldNodes: []string{"a1", "a2", "a3", "a4"}}
	const want = "holding: waiting for 1 allocation to finish; holds a1, a2, a3, ..."
	if got := formatQueueReason(job, time.Now()); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
