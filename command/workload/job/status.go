package job

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/fleet/node"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/workload/alloc"
	"github.com/berthd/berth/problem"
)

// StatusCommand returns `berth status`.
func StatusCommand(a *cli.App) *cobra.Command {
	var long bool
	cmd := a.Remote("status [JOB|ALLOC|NODE]", "Show a job, an allocation or a node",
		"Takes a job name, an allocation ID, or a node name or ID, and tries them in this order. IDs may be unique prefixes. Without an argument, lists the jobs in the namespace.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if len(args) == 0 {
				return listJobs(ctx, a, c, false)
			}
			return showAny(ctx, a, c, args[0], long)
		})
	cli.RegisterLong(cmd, &long)
	cmd.ValidArgsFunction = a.CompleteJobs
	return a.WithOutput(cmd)
}

// showAny shows the job, the allocation or the node that name identifies.
func showAny(ctx context.Context, a *cli.App, c *client.Client, name string, long bool) error {
	jobErr := showJob(ctx, a, c, name, long)
	if !problem.Is(jobErr, problem.NotFound) && !problem.Is(jobErr, problem.Denied) {
		return jobErr
	}
	absent := func(err error) bool { return problem.Is(err, problem.NotFound) || problem.Is(err, problem.Denied) }
	if len(name) >= cli.MinIDPrefix {
		if err := alloc.ShowAlloc(ctx, a, c, name); !absent(err) {
			return err
		}
	}
	if err := node.Show(ctx, a, c, name, long); !absent(err) && (len(name) >= cli.MinIDPrefix || !problem.Is(err, problem.Invalid)) {
		return err
	}
	return jobErr
}
