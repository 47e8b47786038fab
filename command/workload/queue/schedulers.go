package queue

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// SchedulerCommands returns `berth scheduler`.
func SchedulerCommands(a *cli.App) *cobra.Command {
	return a.Group("scheduler", "Inspect external schedulers",
		"A job that sets scheduler = \"NAME\" is placed by that external scheduler. To configure the built-in scheduler, use `berth operator scheduler`.",
		schedulerList(a))
}

func schedulerList(a *cli.App) *cobra.Command {
	cmd := cli.Query(a, "list [NAME]", "List external schedulers with their queued and claimed evaluations", "",
		func(ctx context.Context, c *client.Client, args []string) (*berthv1.ListSchedulersResponse, error) {
			return c.Schedulers.ListSchedulers(ctx, &berthv1.ListSchedulersRequest{Name: strings.Join(args, "")})
		}, func(r *berthv1.ListSchedulersResponse) { printSchedulers(a, r) })
	cmd.Args = cobra.MaximumNArgs(1)
	return cmd
}

func printSchedulers(a *cli.App, r *berthv1.ListSchedulersResponse) {
	now := time.Now()
	cli.Table[*berthv1.SchedulerQueue]{
		Empty: "No external schedulers.",
		Columns: []ui.Column{{Title: "SCHEDULER"}, {Title: "REGISTERED", Right: true}, {Title: "QUEUED", Right: true},
			{Title: "CLAIMED", Right: true}, {Title: "BACKOFF", Right: true, Drop: 1}, {Title: "LAST CLAIM"}},
		Row: func(q *berthv1.SchedulerQueue) []any {
			registered := ui.Cell{Text: fmt.Sprint(q.GetRegistered())}
			if q.GetRegistered() == 0 && q.GetOpen() > 0 {
				registered = ui.Cell{Text: "none", Style: ui.Warn}
			}
			return []any{q.GetScheduler(), registered, q.GetOpen(), q.GetClaimed(), q.GetResting(), ui.Ago(q.GetClaimTime())}
		},
	}.Print(a, r.GetQueues())
	for _, s := range r.GetSchedulers() {
		a.Printf("\n%s", a.Paint(ui.Bold, s.GetName()))
		if s.GetInstance() != "" {
			a.Printf("  %s", ui.OneLine(s.GetInstance()))
		}
		a.Printf("  lease expires in %s, %d placed, %s", ui.Seconds(s.GetExpireTime().AsTime().Sub(now)), s.GetPlaced(), ui.Count(uint32(s.GetConflicts()), "conflict"))
		for _, part := range []struct {
			label string
			list  []string
		}{{"namespaces", s.GetNamespaces()}, {"node pools", s.GetNodePools()}} {
			if len(part.list) > 0 {
				a.Printf(", only %s %s", part.label, ui.OneLine(strings.Join(part.list, ", ")))
			}
		}
		a.Printf("\n")
		if s.GetDescription() != "" {
			a.Printf("  %s\n", ui.OneLine(s.GetDescription()))
		}
		for _, claim := range s.GetClaims() {
			a.Printf("  claimed %s  %s  %s to place, held for %s, lease %s\n", ui.ShortID(claim.GetEvaluationId()), claim.GetJob(), ui.Count(claim.GetLeft(), "instance"),
				ui.Seconds(now.Sub(claim.GetClaimTime().AsTime())), ui.Seconds(claim.GetExpireTime().AsTime().Sub(now)))
		}
	}
}
