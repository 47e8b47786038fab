package slurm

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// printTest prints the result of sbatch --test-only for an admitted job.
func (c *invocation) printTest(ctx context.Context, job *berthv1.Job) {
	o, cpus := job.GetSlurm().GetOptions(), job.GetSlurm().GetCpusPerNode()
	if start := c.expectedStart(ctx, job); start != nil {
		fmt.Fprintf(c.Err, "sbatch: Job %d to start at %s using %d processors in partition %s\n",
			job.GetSlurm().GetId(), formatTime(start, ""), cpus*o.GetNodes(), job.GetNodePool())
	}
	fmt.Fprintf(c.Err, "sbatch: the job would use %s in partition %s\n", tres(o, cpus), job.GetNodePool())
}

// expectedStart returns when a job would start if it were submitted now, or nil if that is unknown.
func (c *invocation) expectedStart(ctx context.Context, job *berthv1.Job) *timestamppb.Timestamp {
	o := job.GetSlurm().GetOptions()
	api, err := c.api()
	if err != nil || o.GetHold() || c.inJob() { // a job's credentials cannot plan
		return nil
	}
	plan, err := api.Jobs.PlanJob(ctx, &berthv1.PlanJobRequest{Job: job})
	if err != nil {
		c.warn("cannot estimate the start: %v", err)
		return nil
	}
	start := plan.GetExpectedStart()
	if slices.ContainsFunc(plan.GetGroups(), func(g *berthv1.GroupOutcome) bool { return g.GetPlaced() > 0 }) {
		start = timestamppb.Now()
	}
	if start != nil && o.GetBegin().AsTime().After(start.AsTime()) { // a plan ignores --begin
		return o.GetBegin()
	}
	return start
}
