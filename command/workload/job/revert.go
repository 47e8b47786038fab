package job

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/command/workload/specfile"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func jobRevert(a *cli.App) *cobra.Command {
	var w follow.WatchFlags
	var check checkFlag
	var replaceDisks bool
	var cmd *cobra.Command
	cmd = a.Remote("revert JOB [VERSION]", "Revert a job to an earlier version",
		"Submits VERSION again as a new version, and watches it like `berth job run`. VERSION defaults to the latest earlier version that deployed successfully.",
		func(ctx context.Context, c *client.Client, args []string) error {
			q := &berthv1.RevertJobRequest{Job: args[0], Check: check.isSet(cmd), CheckRevision: check.revision, ReplaceDisks: replaceDisks}
			if len(args) == 2 {
				n, err := follow.ParseCount(args[1])
				if err != nil || n == 0 {
					return problem.New(problem.Invalid, "VERSION", "invalid version number %q", args[1]).
						WithRemedy("list the versions with: %s %s", problem.Command("berth job history"), args[0])
				}
				q.Version = uint64(n)
			}
			r, err := c.Jobs.RevertJob(ctx, q)
			if err != nil {
				return err
			}
			return follow.Version(ctx, a, c, args[0], r, &w)
		})
	w.Register(cmd)
	check.register(cmd)
	specfile.RegisterReplaceDisks(cmd, &replaceDisks)
	cmd.ValidArgsFunction = a.CompleteJobs
	return a.WithOutput(cmd)
}
