package queuepolicy

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Deferral returns why a job's own settings keep it from starting at a time, if they do. The reason is
// held or begin_time.
func Deferral(job *berthv1.Job, now time.Time) (_ berthv1.QueuedJob_Reason, deferred bool) {
	if job.GetHeld() {
		return berthv1.QueuedJob_held, true
	}
	return berthv1.QueuedJob_begin_time, job.GetBeginTime() != nil && now.Before(job.GetBeginTime().AsTime())
}
