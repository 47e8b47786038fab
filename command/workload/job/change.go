package job

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/command/workload/queue"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// StopCommand returns `berth job stop`.
func StopCommand(a *cli.App) *cobra.Command {
	var purge, children, detach bool
	cmd := a.Remote("stop JOB", "Stop a job",
		"Stops all allocations of the job. The job and its history are kept until they are garbage-collected. To start the job again, run `berth job start`. "+
			"With -purge, the job is also deleted, after confirmation.\n"+
			"A periodic or parameterized job launches no more runs. Runs in progress continue unless -children is set. The runs of a purged job are deleted when they finish.",
		func(ctx context.Context, c *client.Client, args []string) error {
			job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: args[0]})
			if err != nil {
				return err
			}
			if purge && storage.DiskRetention(job) == 0 {
				storage.WarnJobDisks(a, job, "recycles")
				if err := a.Confirm("Permanently delete job %s and its history?", args[0]); err != nil {
					return err
				}
			}
			r, err := c.Jobs.StopJob(ctx, &berthv1.StopJobRequest{Job: args[0], Purge: purge, Children: children})
			if err != nil {
				return err
			}
			storage.NoteKeptDisks(a, job, purge)
			if detach {
				a.Printf("Stopping job %s (evaluation %s).\n", args[0], ui.ShortID(r.GetEvaluationId()))
				return nil
			}
			return follow.WatchStop(ctx, a, c, args[0], purge, storage.DiskRetention(job))
		})
	cmd.Flags().BoolVar(&purge, "purge", false, "also delete the job and its history")
	cmd.Flags().BoolVar(&children, "children", false, "also stop the job's periodic or dispatched runs")
	a.WithYes(cmd)
	cmd.Flags().BoolVar(&detach, "detach", false, "do not wait for the allocations to stop")
	cmd.ValidArgsFunction = a.CompleteJobs
	return cmd
}

func jobScale(a *cli.App) *cobra.Command {
	var w follow.WatchFlags
	var check checkFlag
	var reason string
	var events, status bool
	var cmd *cobra.Command
	cmd = a.Remote("scale JOB [GROUP] COUNT", "Change the instance count of a group",
		"GROUP is optional if the job has one group. If the group has a scaling block, COUNT must be between its min and max.\n"+
			"An autoscaled group gets the count without a new job version, and the autoscaler continues from it.\n"+
			"`berth job scale -events JOB` shows the last 20 changes of each group. `berth job scale -status JOB` also shows the autoscaler's decisions and their inputs.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if status {
				return showScalingStatus(ctx, a, c, args[0])
			}
			if events {
				return showScalingEvents(ctx, a, c, args[0])
			}
			n, err := follow.ParseCount(args[len(args)-1])
			if err != nil {
				return err
			}
			req := &berthv1.ScaleJobRequest{Job: args[0], Count: n, Check: check.isSet(cmd), CheckRevision: check.revision, Reason: reason}
			if len(args) == 3 {
				req.Group = args[1]
			}
			r, err := c.Jobs.ScaleJob(ctx, req)
			if err != nil {
				return err
			}
			return follow.Version(ctx, a, c, args[0], r, &w)
		})
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if (events || status) && len(args) == 1 {
			return nil
		}
		if status && len(args) > 1 {
			return cli.UsageError(cmd, "unexpected argument %q", args[1])
		}
		if len(args) < 2 {
			return cli.UsageError(cmd, "missing argument %s", []string{"JOB", "COUNT"}[len(args)])
		}
		if len(args) > 3 {
			return cli.UsageError(cmd, "unexpected argument %q", args[3])
		}
		return nil
	}
	cmd.Flags().StringVar(&reason, "reason", "", "`text` to record with the change")
	cmd.Flags().BoolVar(&status, "status", false, "show the autoscaler's decisions and their inputs")
	cmd.Flags().BoolVar(&events, "events", false, "show the scaling history")
	w.Register(cmd)
	check.register(cmd)
	cmd.ValidArgsFunction = a.CompleteJobs
	return a.WithOutput(cmd)
}

func showScalingEvents(ctx context.Context, a *cli.App, c *client.Client, job string) error {
	r, err := c.Jobs.ListScalingEvents(ctx, &berthv1.ListScalingEventsRequest{Job: job})
	if err != nil {
		return err
	}
	return cli.ShowList(a, r.GetEvents(), func() { printScaling(a, r.GetEvents()) })
}

// checkFlag is -check-index, which makes a write conditional on the job's revision.
type checkFlag struct{ revision uint64 }

func (f *checkFlag) register(cmd *cobra.Command) {
	cmd.Flags().Uint64Var(&f.revision, "check-index", 0, "proceed only if the job's spec_revision equals `revision`; with 0, proceed only if the job does not exist yet")
}

func (f *checkFlag) isSet(cmd *cobra.Command) bool { return cmd.Flags().Changed("check-index") }

func jobEval(a *cli.App) *cobra.Command {
	cmd := cli.Query(a, "eval JOB", "Re-evaluate a job",
		"Runs the scheduler for the job and prints the result. Use this after a change that Berth cannot detect.",
		func(ctx context.Context, c *client.Client, args []string) (*berthv1.Evaluation, error) {
			r, err := c.Jobs.EvaluateJob(ctx, &berthv1.EvaluateJobRequest{Job: args[0]})
			if err != nil {
				return nil, err
			}
			return c.WaitEvaluation(ctx, r.GetEvaluationId())
		}, func(e *berthv1.Evaluation) { queue.PrintEvaluation(a, e) })
	cmd.ValidArgsFunction = a.CompleteJobs
	return cmd
}
