package job

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/workload/alloc"
	"github.com/berthd/berth/command/workload/follow"
)

// ExecCommand returns `berth job exec`.
func ExecCommand(a *cli.App) *cobra.Command {
	var f alloc.ExecFlags
	var selected follow.InstanceFlags
	var cmd *cobra.Command
	cmd = a.Remote("exec JOB COMMAND...", "Run a command inside a job's task",
		"Uses the first running instance that matches -group, -index and -task. All arguments after JOB and its flags form the command. "+
			"Exit codes and terminal handling are the same as for `berth alloc exec`.",
		func(ctx context.Context, c *client.Client, args []string) error {
			f.TtyGiven, f.Command = cmd.Flags().Changed("tty"), args[1:]
			job, err := follow.JobOrLatestRun(ctx, c, args[0])
			if err != nil {
				return err
			}
			allocs, err := selected.Running(ctx, c, job, f.Task)
			if err != nil {
				return err
			}
			first := allocs[0]
			if len(allocs) > 1 && a.Term.Err {
				a.Note("Using %s on %s. Choose another instance with -group and -index.", cli.InstanceName(first), cli.NodeLabel(first.GetNodeName(), first.GetNodeId()))
			}
			return alloc.Exec(ctx, a, c, first.GetId(), &f)
		})
	cmd.Annotations = map[string]string{cli.AnnotationStopAfter: "1"}
	f.Register(cmd)
	selected.Register(cmd)
	cmd.ValidArgsFunction = a.CompleteJobs
	return cmd
}
