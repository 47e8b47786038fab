package reconcile

import (
	"fmt"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DescribeDependencies returns why a job's depends_on blocks keep it from starting, or nil.
func DescribeDependencies(in Input) []string {
	if status, blocked := newReconciler(in).blockedByJobs(); blocked {
		return []string{status.Reason}
	}
	return nil
}

// blockedByJobs returns the status of a job that cannot start because of its depends_on blocks:
// pending while a dependency is unfinished, and dead if one has the wrong result. Dependencies do
// not affect a job that has started.
func (r *reconciler) blockedByJobs() (status Status, blocked bool) {
	if len(r.Job.GetDependsOn()) == 0 || r.Job.GetStatus() != berthv1.Job_pending || r.started() {
		return Status{}, false
	}
	for _, d := range r.Job.GetDependsOn() {
		if slurm.CorrespondsTo(r.Job, d.GetJob()) { // see awaitCorresponding
			continue
		}
		var other *berthv1.Job
		if r.OtherJob != nil {
			other = r.OtherJob(d.GetJob())
		}
		finished := other.GetStatus() == berthv1.Job_dead
		succeeded := finished && !other.GetStopped() && !other.Failed()
		obstacle := ""
		switch {
		case other == nil:
			obstacle = "was deleted"
		case other.IsParent() || other.GetType() != berthv1.Job_batch && other.GetType() != berthv1.Job_sysbatch:
			obstacle = "no longer runs to completion"
		case !finished && !blocked:
			status, blocked = Status{berthv1.Job_pending, fmt.Sprintf("waiting for job %q to finish", d.GetJob())}, true
		case !finished, d.GetCondition() == "completion", succeeded == (d.GetCondition() != "failure"):
		case succeeded:
			obstacle = "succeeded"
		case other.GetStopped():
			obstacle = "was stopped"
		default:
			obstacle = "failed"
		}
		if obstacle != "" {
			return Status{berthv1.Job_dead, fmt.Sprintf("not run, because job %q %s", d.GetJob(), obstacle)}, true
		}
	}
	return status, blocked
}

// started reports whether any allocation should be running. A job's status may not show it yet.
func (r *reconciler) started() bool {
	for _, g := range r.groups {
		if len(g.live)+len(g.unreachable) > 0 {
			return true
		}
	}
	return false
}
