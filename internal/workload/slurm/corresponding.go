package slurm

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Corresponding is the condition of aftercorr: each element of an array waits for the success of the other array's
// element with the same task ID. The job also depends on the other's completion, which keeps that job stored.
const Corresponding = "corresponding"

// CorrespondsTo reports whether a job's elements wait for those of the named job.
func CorrespondsTo(job *berthv1.Job, name string) bool {
	return slices.ContainsFunc(job.GetSlurm().GetOptions().GetDependencies(), func(d *berthv1.SlurmDependency) bool {
		return d.GetCondition() == Corresponding && JobName(d.GetId()) == name
	})
}
