package api

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/workload/batchlimit"
)

// limitBatchJob is the admission step for the run time limits and the users' caps of namespaces and node pools.
func limitBatchJob(ctx context.Context, s *feature.Submission) error {
	if !batchlimit.Applies(s.Job) || s.Owner != "" {
		return nil
	}
	scope := batchlimit.ScopeOf(s.Job)
	scope.Tenant = scope.Tenant || rpc.IsTenant(ctx)
	limits, stored := batchlimit.Of(s.View, scope), s.Stored()
	if s.Op == feature.OpScale { // a default would also end the running instances
		return limits.Check(s.Job)
	}
	if s.Op != feature.OpLaunch && keepsRun(s.Job, stored, limits) {
		s.Job = proto.CloneOf(s.Job)
		s.Job.MaxRunTime = stored.GetMaxRunTime()
		return nil
	}
	job, err := limits.Admit(s.Job)
	if err != nil {
		return err
	}
	if job != s.Job && stored.GetStatus() == berthv1.Job_running && !proto.Equal(job.GetMaxRunTime(), stored.GetMaxRunTime()) {
		s.Warnings = append(s.Warnings, fmt.Sprintf("the job gets the default max_run_time of %s, which also applies to its running allocations", limits.DefaultRunTime))
	}
	s.Job = job
	return nil
}

// keepsRun reports whether a submission only repeats the stored job, which was admitted under earlier
// limits. Stricter ones must neither refuse it nor shorten its run.
func keepsRun(job, stored *berthv1.Job, limits batchlimit.Limits) bool {
	if stored == nil || stored.GetStopped() || stored.Failed() || limits.DefaultRunTime == 0 && len(limits.Caps) == 0 {
		return false
	}
	had := stored.GetMaxRunTime()
	if job.GetMaxRunTime() == nil && limits.DefaultRunTime > 0 && (had.AsDuration() > limits.DefaultRunTime || stored.GetStatus() == berthv1.Job_dead || had == nil) {
		job = proto.CloneOf(job)
		job.MaxRunTime = had
	}
	return sameSpec(job.WithoutInjected(), stored.WithoutInjected())
}

// keepDeferral is the admission step that carries Job.held and Job.begin_time over to the next version of
// an unfinished job. Only later steps can set or clear them, so neither a submission nor a revert does.
func keepDeferral(_ context.Context, s *feature.Submission) error {
	stored := s.Stored()
	if stored.GetStopped() || stored.GetStatus() == berthv1.Job_dead {
		stored = nil
	}
	if s.Job.GetHeld() != stored.GetHeld() || !proto.Equal(s.Job.GetBeginTime(), stored.GetBeginTime()) {
		s.Job = proto.CloneOf(s.Job)
		s.Job.Held, s.Job.BeginTime = stored.GetHeld(), stored.GetBeginTime()
	}
	return nil
}
