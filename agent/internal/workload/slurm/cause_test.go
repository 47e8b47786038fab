package slurm

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestStopCause(t *testing.T) {
	job := &berthv1.Job{MaxRunTime: durationpb.New(time.Hour)}
	for want, a := range map[string]*berthv1.Alloc{
		"":            {Desired: berthv1.Alloc_stop},
		"PREEMPTION":  {Desired: berthv1.Alloc_evict},
		"JOB REQUEUE": {Desired: berthv1.Alloc_stop, DesiredReason: slurm.ReasonStoppedByUser},
		"TIME LIMIT":  {Desired: berthv1.Alloc_stop, DesiredReason: berthv1.ReasonTimedOut},
	} {
		if got := stopCause(job, a, time.Unix(60, 0)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
