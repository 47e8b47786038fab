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
			q := &berthv1.ListSchedulersRequest{}
			if len(args) > 0 {
				q.Name = args[0]
			}
			return c.Schedulers.ListSchedulers(ctx, q)
		}, func(r *berthv1.ListSchedulersResponse) error { return printSchedulers(a, r) })
	cmd.Args = cobra.MaximumNArgs(1)
	return cmd
}

func printSchedulers(a *cli.App, r *berthv1.ListSchedulersResponse) error {
	if len(r.GetQueues()) == 0 {
		a.Printf("No external schedulers.\n")
		return nil
	}
	t := ui.NewTable(ui.Column{Title: "SCHEDULER"}, ui.Column{Title: "REGISTERED", Right: true}, ui.Column{Title: "QUEUED", Right: true},
		ui.Column{Title: "CLAIMED", Right: true}, ui.Column{Title: "BACKOFF", Right: true, Drop: 1}, ui.Column{Title: "LAST CLAIM"})
	now := time.Now()
	for _, q := range r.GetQueues() {
		registered := fmt.Sprint(q.GetRegistered())
		if q.GetRegistered() == 0 && q.GetOpen() > 0 {
			registered = a.Paint(ui.Warn, "none")
		}
		t.Add(q.GetScheduler(), registered, fmt.Sprint(q.GetOpen()), fmt.Sprint(q.GetClaimed()), fmt.Sprint(q.GetResting()), ui.Ago(q.GetClaimTime(), now))
	}
	if err := a.Table(t); err != nil {
		return err
	}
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
	return nil
}
