package berthv1

// IsParent reports whether the job is scheduled or parameterized. Such a job runs only through its
// children.
func (x *Job) IsParent() bool { return x.GetSchedule() != nil || x.GetParameters() != nil }

// JobStatusComplete is the status reason of a batch job whose instances have all succeeded. It is
// stored, and must not change.
const JobStatusComplete = "all instances are complete"

// Failed reports whether the job ran to completion and an instance failed permanently.
func (x *Job) Failed() bool {
	return x.GetStatus() == Job_dead && !x.GetStopped() && x.GetStatusReason() != JobStatusComplete
}

// ReasonTimedOut is the desired reason of an allocation that exceeded its job's max_run_time. It is
// stored, and must not change.
const ReasonTimedOut = "exceeded max_run_time"

// TimedOut reports whether the allocation was stopped for exceeding max_run_time. It then counts as
// failed, whatever status its agent reports.
func (a *Alloc) TimedOut() bool { return !a.Wanted() && a.GetDesiredReason() == ReasonTimedOut }
