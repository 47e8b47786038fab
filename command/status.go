package command

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/fleet/node"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// minIDPrefix is the length of the shortest ID prefix that servers resolve.
const minIDPrefix = 4

func (a *app) statusCommand() *cobra.Command {
	var o cli.Output
	var long bool
	cmd := a.Leaf("status [JOB|ALLOC|NODE]", "Show a job, an allocation or a node",
		"Takes a job name, an allocation ID, or a node name or ID, and tries them in this order. IDs may be unique prefixes. Without an argument, lists the jobs in the namespace.",
		func(ctx context.Context, args []string) error {
			if len(args) == 0 {
				return a.listJobs(ctx, &o, false)
			}
			return a.showAny(ctx, &o, args[0], long)
		})
	o.Register(cmd)
	cli.RegisterLong(cmd, &long)
	cmd.ValidArgsFunction = a.CompleteJobs
	return cmd
}

// showAny shows the job, the allocation or the node that name identifies.
func (a *app) showAny(ctx context.Context, o *cli.Output, name string, long bool) error {
	jobErr := a.showJob(ctx, o, name, long)
	if !problem.Is(jobErr, problem.NotFound) && !problem.Is(jobErr, problem.Denied) {
		return jobErr
	}
	absent := func(err error) bool { return problem.Is(err, problem.NotFound) || problem.Is(err, problem.Denied) }
	if len(name) >= minIDPrefix {
		if err := a.showAlloc(ctx, o, name); !absent(err) {
			return err
		}
	}
	if err := node.Show(ctx, a.App, o, name, long); !absent(err) && (len(name) >= minIDPrefix || !problem.Is(err, problem.Invalid)) {
		return err
	}
	return jobErr
}

// formatReady returns the ready and desired counts. It returns "" if the server is too old to
// report them, or if the job runs no instances of its own.
func formatReady(h *berthv1.JobHealth) string {
	if n := h.GetStopped(); n > 0 {
		return fmt.Sprintf("%s +%d stopped", formatReadyCount(h.GetReady(), h.GetDesired(), h.GetStandby()), n)
	}
	if h.GetDesired()+h.GetDesiredStandby() == 0 {
		return ""
	}
	return formatReadyCount(h.GetReady(), h.GetDesired(), h.GetStandby())
}

// formatReadyCount returns a text such as "2/3" or "2/3 +1 standby".
func formatReadyCount(ready, desired, standby uint32) string {
	if standby > 0 {
		return fmt.Sprintf("%d/%d +%d standby", ready, desired, standby)
	}
	return fmt.Sprintf("%d/%d", ready, desired)
}

// printHealth prints a job's health, unless it only repeats the job's status.
func (a *app) printHealth(h *berthv1.JobHealth) {
	if h == nil || h.GetState() == berthv1.JobHealthStopped {
		return
	}
	a.Printf("health %s", a.Status(h.GetState()))
	if ready := formatReady(h); ready != "" {
		a.Printf("  %s ready", ready)
	}
	if h.GetReason() != "" {
		a.Printf("  %s", ui.OneLine(h.GetReason()))
	}
	if h.GetAllocId() != "" {
		a.Printf(" (alloc %s)", ui.ShortID(h.GetAllocId()))
	}
	a.Printf("\n")
}
