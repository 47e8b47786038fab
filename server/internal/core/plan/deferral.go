package plan

import (
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A job that is held, or whose begin time has not come, is listed in the queue, but no search finds
// it. Nothing is therefore held or preempted for it. Its time in the queue starts when it may run.

// deferAsks queues all asks of a job that may not start yet, and reports whether it did.
func (l *Loop) deferAsks(j *job) bool {
	w := j.work
	if len(w.asks) == 0 {
		return false
	}
	reason, deferred := queuepolicy.Deferral(w.spec, w.now)
	if j.deferred && !deferred {
		j.seq, j.deferred = 0, false
	}
	if !deferred {
		return false
	}
	j.deferred = true
	if reason == berthv1.QueuedJob_begin_time {
		l.schedule(j, w.spec.GetBeginTime().AsTime(), berthv1.Evaluation_timer)
	}
	e := &berthv1.Explanation{Failed: []*berthv1.FailedCheck{{Check: checkDeferred, Detail: describeDeferral(w.spec)}}}
	if reason == berthv1.QueuedJob_held {
		e.Remedies = []string{"release the job with scontrol release"}
	}
	for _, set := range w.asks {
		l.block(j, set, e)
	}
	w.asks, w.silent = nil, false
	return true
}

func describeDeferral(spec *berthv1.Job) string {
	if spec.GetHeld() {
		return "the job is held"
	}
	return "the job begins at " + spec.GetBeginTime().AsTime().UTC().Format(time.RFC3339)
}

// restraint returns why a queued job may not start whatever capacity is free. The detail is "" if it may.
func (l *Loop) restraint(j *job, now time.Time) (_ berthv1.QueuedJob_Reason, detail string) {
	spec := j.newest()
	if reason, deferred := queuepolicy.Deferral(spec, now); deferred {
		return reason, describeDeferral(spec)
	}
	if j.deferred { // released, and about to be evaluated
		return berthv1.QueuedJob_capacity, "waiting to be scheduled"
	}
	return berthv1.QueuedJob_user_limit, l.queuedCapObstacle(j)
}
