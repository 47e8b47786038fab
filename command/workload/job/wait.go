package job

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// exitTimedOut is the exit code of `job wait` after -timeout, as in timeout(1).
const exitTimedOut = 124

var errWaitTimedOut = errors.New("the wait timed out")

func jobWait(a *cli.App) *cobra.Command {
	var timeout time.Duration
	cmd := a.Remote("wait JOB...", "Wait for batch jobs to finish",
		"Prints the result of each job. Exits with 0 if all have completed, with 1 if any has failed or was stopped, and with 124 after -timeout. "+
			"Retries and time in the queue are part of the wait. The jobs are not affected by a timeout or by Ctrl-C.",
		func(ctx context.Context, c *client.Client, names []string) error {
			if timeout < 0 {
				return problem.New(problem.Invalid, "-timeout", "the timeout cannot be negative").WithRemedy("use 0 to wait indefinitely")
			}
			for _, name := range names {
				if err := checkFinishes(ctx, c, name); err != nil {
					return err
				}
			}
			return waitForJobs(ctx, a, c, names, timeout)
		})
	cmd.Flags().DurationVar(&timeout, "timeout", 0, "maximum `duration` to wait for all jobs (default: no limit)")
	cmd.ValidArgsFunction = a.CompleteJobs
	return cmd
}

// checkFinishes returns an error unless a job exists and runs to completion.
func checkFinishes(ctx context.Context, c *client.Client, name string) error {
	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: name})
	switch {
	case err != nil:
		return err
	case job.IsParent():
		return problem.New(problem.Invalid, name, "a periodic or parameterized job only launches runs").
			WithRemedy("wait for one of the runs that `%s %s` lists", problem.Command("berth job status"), name)
	case !follow.IsBatch(job):
		return problem.New(problem.Invalid, name, "a %s job does not run to completion", job.GetType())
	}
	return nil
}

func waitForJobs(ctx context.Context, a *cli.App, c *client.Client, names []string, timeout time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if timeout > 0 {
		defer time.AfterFunc(timeout, func() { cancel(errWaitTimedOut) }).Stop()
	}
	var result error
	for _, name := range names {
		job, err := waitForJob(ctx, c, name)
		switch {
		case err != nil && errors.Is(context.Cause(ctx), errWaitTimedOut):
			return &cli.ExitStatus{Code: exitTimedOut, Err: problem.New(problem.Timeout, name, "the job has not finished after %s", timeout).
				WithRemedy("for details, run: %s %s", problem.Command("berth job status"), name)}
		case err != nil && ctx.Err() != nil:
			return &cli.ExitStatus{Code: cli.ExitInterrupted}
		case err != nil:
			return err
		case job.GetStopped():
			a.Printf("Job %s was stopped.\n", name)
			result = &cli.ExitStatus{Code: cli.ExitError}
		case job.Failed():
			a.Printf("Job %s failed: %s.\n", name, ui.OneLine(job.GetStatusReason()))
			result = &cli.ExitStatus{Code: cli.ExitError}
		default:
			a.Printf("Job %s completed.\n", name)
		}
	}
	return result
}

// waitForJob returns a job once it is dead. The wait can last for days, so it outlasts outages of
// the servers.
func waitForJob(ctx context.Context, c *client.Client, name string) (job *berthv1.Job, err error) {
	err = cli.Watch(ctx, func(index uint64, wait *durationpb.Duration, header grpc.CallOption) (bool, error) {
		var err error
		job, err = c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: name, Index: index, Wait: wait}, header)
		if problem.Is(err, problem.Unavailable) && ctx.Err() == nil {
			return false, nil
		}
		return job.GetStatus() == berthv1.Job_dead, err
	})
	return job, err
}
