package job

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// restartGangs restarts every gang that one of allocs belongs to, if its members restart together.
// It returns the other allocations.
func restartGangs(ctx context.Context, a *cli.App, c *client.Client, job *berthv1.Job, allocs []*berthv1.Alloc, timeout time.Duration) (others []*berthv1.Alloc, _ error) {
	restarted := map[*berthv1.Group]bool{} // by the gang's first group
	for _, alloc := range allocs {
		g := job.GroupNamed(alloc.GetGroup())
		if alloc.GetAttempt() == 0 || !job.RestartsTogether(g) {
			others = append(others, alloc)
			continue
		}
		if groups := job.GangOf(g); !restarted[groups[0]] {
			restarted[groups[0]] = true
			if err := restartGang(ctx, a, c, job, groups, alloc, timeout); err != nil {
				return nil, err
			}
		}
	}
	return others, nil
}

// restartGang stops one member, which makes the servers stop the others and place the next attempt.
// It waits until that attempt has started.
func restartGang(ctx context.Context, a *cli.App, c *client.Client, job *berthv1.Job, groups []*berthv1.Group, member *berthv1.Alloc, timeout time.Duration) error {
	if _, err := c.Allocs.StopAlloc(ctx, &berthv1.StopAllocRequest{AllocId: member.GetId()}); err != nil {
		return err
	}
	const remedy, status = "for details, run: %s %s", problem.Command("berth job status")
	began := time.Now()
	watchCtx, cancel := context.WithTimeoutCause(ctx, timeout, errWaitTimedOut)
	defer cancel()
	var next []*berthv1.Alloc
	err := follow.WatchJob(watchCtx, c, job, func(s follow.Observation) bool {
		next = slices.DeleteFunc(follow.LatestAllocs(job, s.Allocs), func(alloc *berthv1.Alloc) bool {
			return alloc.GetCreateRevision() <= member.GetCreateRevision() || !slices.Contains(groups, job.GroupNamed(alloc.GetGroup()))
		})
		pending := slices.ContainsFunc(next, func(alloc *berthv1.Alloc) bool { return alloc.GetStatus() == berthv1.Alloc_pending })
		return len(next) > 0 && !pending || s.Status.GetJob().GetStatus() == berthv1.Job_dead
	})
	failed := slices.IndexFunc(next, func(alloc *berthv1.Alloc) bool { return alloc.GetStatus() == berthv1.Alloc_failed })
	switch {
	case ctx.Err() != nil:
		a.Printf("Stopped watching; the gang continues to restart.\n")
		return &cli.ExitStatus{Code: cli.ExitInterrupted}
	case err != nil && errors.Is(context.Cause(watchCtx), errWaitTimedOut):
		return problem.New(problem.Timeout, job.GetName(), "the gang's next attempt has not started after %s", timeout).WithRemedy(remedy, status, job.GetName())
	case err != nil:
		return err
	case len(next) == 0:
		return problem.New(problem.Conflict, job.GetName(), "the job finished or was stopped before the gang restarted").WithRemedy(remedy, status, job.GetName())
	case failed >= 0:
		return problem.New(problem.Conflict, job.GetName(), "%s", follow.FormatFailure(next[failed])).WithRemedy(remedy, status, job.GetName())
	}
	a.Printf("Restarted the gang of %s as attempt %d  %s\n", ui.Count(len(next), "instance"), next[0].GetAttempt(), ui.Seconds(time.Since(began)))
	return nil
}
