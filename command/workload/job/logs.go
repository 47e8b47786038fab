package job

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// LogsCommand returns `berth job logs`.
func LogsCommand(a *cli.App) *cobra.Command {
	var selected follow.InstanceFlags
	var req berthv1.LogsRequest
	var cmd *cobra.Command
	cmd = a.Remote("logs JOB [TASK]", "Print the output of a job's tasks",
		"Prints the last 10 KiB of each task's standard output and standard error, to the corresponding stream. If several tasks are selected, "+
			"each line starts with its instance and task. For a periodic or parameterized job, shows the latest run.\n"+
			fmt.Sprintf("With -f, also streams instances that start later, up to %d tasks at a time, until the job finishes. ", follow.MaxFollowedTasks)+
			"An interrupted stream continues where it stopped if its node is reachable again within 5 minutes.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if req.GetTailLines() < 0 {
				return problem.New(problem.Invalid, "-tail", "the number of lines must not be negative")
			}
			if len(args) > 1 {
				req.Task = args[1]
			}
			job, err := follow.JobOrLatestRun(ctx, c, args[0])
			if err != nil {
				return err
			}
			if err := selected.Check(job, req.GetTask()); err != nil {
				return err
			}
			logs := follow.NewLogStreams(a, c, job, &selected, &req)
			logs.OnlyNew = cmd.Flags().Changed("tail") && req.GetTailLines() == 0
			if req.GetFollow() {
				return logs.Follow(ctx)
			}
			return logs.Print(ctx)
		})
	selected.Register(cmd)
	cmd.Flags().BoolVarP(&req.Follow, "follow", "f", false, "stream new output")
	cmd.Flags().Int64Var(&req.TailLines, "tail", 0, "start `n` lines before the end of each stream; 0 prints no existing output")
	cmd.Flags().BoolVar(&req.FromStart, "all", false, "start at the oldest retained output")
	follow.RegisterLogTimes(cmd, &req)
	cmd.MarkFlagsMutuallyExclusive("tail", "all")
	cmd.ValidArgsFunction = a.CompleteJobs
	return cmd
}
