package batchlimit

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

const runTimeField = "job.max_run_time"

// Admit returns a canonical job with the default run time, or refuses it. A scheduled or parameterized
// job gets no default, because its children get the one of their time. Admit does not modify the job.
func (l Limits) Admit(job *berthv1.Job) (*berthv1.Job, error) {
	if job.GetMaxRunTime() != nil || l.DefaultRunTime == 0 {
		return job, l.Check(job)
	}
	for _, g := range job.GetGroups() {
		if grace := g.GetCheckpoint().GetGrace().AsDuration(); grace >= l.DefaultRunTime {
			return nil, problem.New(problem.Invalid, runTimeField, "the checkpoint's grace (%s) must be shorter than the default run time (%s)", grace, l.DefaultRunTime).
				WithRemedy("shorten the grace, or set a longer time limit")
		}
	}
	if !job.IsParent() {
		job = proto.CloneOf(job)
		job.MaxRunTime = durationpb.New(l.DefaultRunTime)
	}
	return job, l.Check(job)
}

// Check refuses a job that may run for longer than the limits allow, or that could never start within its user's caps.
func (l Limits) Check(job *berthv1.Job) error {
	return cmp.Or(l.checkRunTime(job), l.checkCaps(job))
}

func (l Limits) checkRunTime(job *berthv1.Job) error {
	requested := job.GetMaxRunTime().AsDuration()
	if l.MaxRunTime == 0 || requested <= l.MaxRunTime && (requested > 0 || job.IsParent()) {
		return nil
	}
	actual := "the job has no time limit"
	if requested > 0 {
		actual = fmt.Sprint("the job requests ", requested)
	}
	return problem.New(problem.Denied, runTimeField, "%s has max_run_time = %s, and %s", l.maxSetBy, l.MaxRunTime, actual).
		WithRemedy("request at most %s, or ask an operator to raise the limit", l.MaxRunTime)
}

func (l Limits) checkCaps(job *berthv1.Job) error {
	if len(l.Caps) == 0 {
		return nil
	}
	for _, need := range units(job) {
		for _, c := range l.Caps {
			if setting := c.Exceeded(queuepolicy.UserUsage{}, need); setting != "" {
				return problem.New(problem.Denied, "job", "the job could never start: it needs %g CPUs and %g GPUs at once, and each user is limited to %s",
					float64(need.CPUMilli)/1000, float64(need.GPUMilli)/1000, setting).WithRemedy("request less, or ask an operator to raise the limit")
			}
		}
	}
	return nil
}

// units returns the usage of each part of a job that starts as a whole: a gang, or else one instance.
func units(job *berthv1.Job) (needs []queuepolicy.UserUsage) {
	for _, g := range job.GetGroups() {
		compiled, err := scheduler.Compile(job, g)
		if err != nil { // the job's evaluation reports the error
			continue
		}
		count := scheduler.GroupCount(g)
		if !job.GetGang() && !g.GetGang() {
			count = min(count, 1)
		}
		if len(needs) == 0 || !job.GetGang() {
			needs = append(needs, queuepolicy.UserUsage{Jobs: 1})
		}
		needs[len(needs)-1] = needs[len(needs)-1].Plus(queuepolicy.UserNeedOf(compiled), count)
	}
	return needs
}
