package gc

import (
	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// inLatestAttempt reports whether a terminal allocation holds the attempt number and retry count
// of a gang that may run again.
func inLatestAttempt(j *berthv1.Job, a *berthv1.Alloc) bool {
	g := j.GroupNamed(a.GetGroup())
	return a.GetNextAlloc() == "" && !j.GetStopped() && j.RestartsTogether(g) && int64(a.GetIndex()) < int64(scheduler.GroupCount(g))
}

// keptSlurmRuns bounds the interrupted runs that are kept for each element of a Slurm job.
const keptSlurmRuns = 20

// isSlurmRun reports whether an allocation is one of the first runs of a Slurm job. sacct lists them, and with
// --no-requeue, only the allocation shows that its element has run.
func isSlurmRun(j *berthv1.Job, a *berthv1.Alloc) bool {
	return j.GetSlurm() != nil && slurm.Restarts(a) < keptSlurmRuns
}

// hasDependents reports whether another job depends on j, and so needs its result. A purge deletes
// j regardless.
func (f *finder) hasDependents(j *berthv1.Job) bool {
	for range f.view.Dependents(j.GetNamespace(), j.GetName()) {
		return !j.GetPurge()
	}
	return false
}

// reservesAddresses reports whether a stopped job keeps addresses for its persistent instances.
func (f *finder) reservesAddresses(j *berthv1.Job) bool {
	for range f.view.PortsOfJob(j.GetNamespace(), j.GetName()) {
		return true
	}
	return false
}
