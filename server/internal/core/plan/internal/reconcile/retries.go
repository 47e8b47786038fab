package reconcile

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Retries reports whether the reschedule policy of its group allows a failed allocation to be
// replaced, now or after a delay.
func Retries(job *berthv1.Job, a *berthv1.Alloc, now time.Time) bool {
	r := &reconciler{Input: Input{Job: job, Now: now}}
	v, _ := r.reschedule(&group{spec: job.GroupNamed(a.GetGroup())}, a)
	return v == verdictDelayed || v == verdictDue
}
