package operator

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/program"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// SystemCommands returns `berth system`.
func SystemCommands(core *cli.App) *cobra.Command {
	a := &app{core}
	return a.Group("system", "Run cluster and host maintenance", "", a.systemGC(),
		a.Delegate(program.Daemon, "system shutdown-vms", "Stop all tasks on this host and release their volumes before it powers off"))
}

func (a *app) systemGC() *cobra.Command {
	cmd := a.Remote("gc", "Run garbage collection now", "Deletes stopped and finished jobs, terminal allocations, old evaluations and down nodes without waiting for their retention to expire.",
		func(ctx context.Context, c *client.Client, _ []string) error {
			r, err := c.Operator.CollectGarbage(ctx, &berthv1.CollectGarbageRequest{})
			if err != nil {
				return err
			}
			return a.Report(r, "Deleted %s, %s, %s and %s.", ui.Count(r.GetJobs(), "job"), ui.Count(r.GetAllocs(), "allocation"), ui.Count(r.GetEvaluations(), "evaluation"), ui.Count(r.GetNodes(), "node"))
		})
	return a.WithOutput(cmd)
}

// eventTopics are the topics of the event stream.
var eventTopics = []string{"job", "alloc", "node", "evaluation", "namespace", "reservation", "deployment", "service", "variable", "image", "volume", "machine"}

// EventsCommand returns `berth events`.
func EventsCommand(core *cli.App) *cobra.Command {
	a := &app{core}
	var req berthv1.StreamEventsRequest
	var cmd *cobra.Command
	cmd = a.Remote("events", "Stream cluster events, one JSON object per line",
		"Runs until Ctrl-C and reconnects if a server fails. Each event has an index. To resume after an event, pass its index to -index.", func(ctx context.Context, c *client.Client, _ []string) error {
			for _, t := range req.GetTopics() {
				if !slices.Contains(eventTopics, t) {
					return cli.UsageError(cmd, "unknown topic %q; the topics are %s", t, strings.Join(eventTopics, ", "))
				}
			}
			lines := json.NewEncoder(a.Out)
			lines.SetEscapeHTML(false)
			err := c.Events(ctx, &req, func(e *berthv1.Event) error {
				raw, err := ui.JSON(e)
				if err != nil {
					return err
				}
				return lines.Encode(raw)
			})
			if ctx.Err() != nil {
				return nil
			}
			return err
		})
	cmd.Flags().Uint64Var(&req.Index, "index", 0, "start after the event with this `index` (default: only new events)")
	cmd.Flags().StringSliceVar(&req.Topics, "topic", nil, "stream only these `topics`: "+strings.Join(eventTopics, ", "))
	cmd.Flags().StringVar(&req.Job, "job", "", "stream only the events of this `job`")
	return cmd
}
