// Package timeshare implements `berth timeshare`, which shows and switches the turns of time shares.
package timeshare

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// switchTimeout limits the wait for a side to enter service.
const switchTimeout = 5 * time.Minute

// Commands returns `berth timeshare`.
func Commands(a *cli.App) *cobra.Command {
	return a.Group("timeshare", "Manage services that share capacity by turns",
		"A time_share resource names two sides, of which one is in service and the other on standby. Create it with `berth apply`, and list time shares with `berth get time_share`.",
		statusCommand(a), switchCommand(a), resumeCommand(a))
}

func statusCommand(a *cli.App) *cobra.Command {
	fetch := func(ctx context.Context, c *client.Client, args []string) (*berthv1.Resource, error) {
		return c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: workloadkind.TimeShare.Name, Name: args[0]})
	}
	return cli.Query(a, "status NAME", "Show whose turn it is", "", fetch, func(r *berthv1.Resource) {
		s, field := workloadkind.TimeShareStatus(r), a.Fields(10)
		field("Time share", r.GetName())
		if turn := s.GetTurn(); turn != nil {
			field("Turn", turn.GetSide()+" since "+cli.LocalTime(turn.GetStartTime()))
			field("Reason", turn.GetReason())
			if turn.GetHeldUntil().AsTime().After(time.Now()) {
				field("Held", "until "+cli.LocalTime(turn.GetHeldUntil()))
			}
		}
		if s.GetNextTime() != nil {
			field("Scheduled", cmp.Or(s.GetNextSide(), "no side")+" from "+cli.LocalTime(s.GetNextTime()))
		}
		field("Not ready", r.GetStatus().GetReason())
		for _, note := range s.GetNotes() {
			field("Note", note)
		}
		cli.Table[*berthv1.TimeShareStatus_Side]{
			Columns: []ui.Column{{Title: "SIDE"}, {Title: "DESIRED"}, {Title: "IN SERVICE"}, {Title: "ON STANDBY"}, {Title: "GROUPS", Shrink: 20}},
			Row: func(s *berthv1.TimeShareStatus_Side) []any {
				return []any{s.GetName(), int(s.GetDesired()), int(s.GetInService()), int(s.GetOnStandby()), cmp.Or(strings.Join(s.GetGroups(), ","), "-")}
			},
		}.Section(a, s.GetSides())
	})
}

func switchCommand(a *cli.App) *cobra.Command {
	var hold time.Duration
	var force, detach bool
	long := "The default side is the one on standby. It keeps the turn until the schedule next changes, or for min_turn if demand decides. " +
		"The command waits until the side's instances are in service."
	cmd := a.Remote("switch NAME [SIDE]", "Give a side the turn", long, func(ctx context.Context, c *client.Client, args []string) error {
		q := &berthv1.SwitchTimeShareRequest{Name: args[0], Force: force}
		if len(args) > 1 {
			q.Side = args[1]
		}
		if hold != 0 {
			q.Hold = durationpb.New(hold)
		}
		resp, err := c.TimeShares.SwitchTimeShare(ctx, q)
		if err != nil {
			return err
		}
		turn, until := resp.GetTurn(), ""
		if !detach && !resp.GetInService() {
			if err := awaitService(ctx, a, c, args[0], turn); err != nil {
				return err
			}
		}
		if turn.GetHeldUntil() != nil {
			until = ", and keeps it until " + cli.LocalTime(turn.GetHeldUntil())
		}
		return a.Report(resp, "Side %s has the turn in time share %s%s.", turn.GetSide(), args[0], until)
	})
	cmd.Flags().DurationVar(&hold, "hold", 0, "keep the turn for this `duration`, whatever the schedule and demand")
	cmd.Flags().BoolVar(&force, "force", false, "switch even if no instance of the side is ready")
	cmd.Flags().BoolVar(&detach, "detach", false, "do not wait for the instances")
	cli.BuildsSpec(cmd, &berthv1.SwitchTimeShareRequest{}, nil)
	return a.WithOutput(cmd)
}

// awaitService waits until all instances of a turn's side are in service.
func awaitService(ctx context.Context, a *cli.App, c *client.Client, name string, turn *berthv1.TimeShareTurn) error {
	waiting, cancel := context.WithTimeout(ctx, switchTimeout)
	defer cancel()
	var status *berthv1.TimeShareStatus
	var reason string
	err := a.WatchResource(waiting, c, workloadkind.TimeShare.Name, name, func(r *berthv1.Resource) bool {
		status, reason = workloadkind.TimeShareStatus(r), r.GetStatus().GetReason()
		if status.GetTurn().GetSequence() < turn.GetSequence() {
			return false
		}
		for _, s := range status.GetSides() {
			if s.GetName() == turn.GetSide() && s.GetInService() >= s.GetDesired() {
				return true
			}
		}
		return status.GetActive() != turn.GetSide()
	})
	switch {
	case err != nil && waiting.Err() != nil && ctx.Err() == nil:
		return problem.New(problem.Timeout, "", "the switch is not complete after %s: %s", ui.Age(switchTimeout), reason).
			WithRemedy("check the health of the side's jobs, or switch back")
	case err == nil && status.GetActive() != turn.GetSide():
		return problem.New(problem.Conflict, "", "side %q has taken the turn meanwhile: %s", status.GetActive(), status.GetTurn().GetReason())
	}
	return err
}

func resumeCommand(a *cli.App) *cobra.Command {
	return a.WithOutput(a.Remote("resume NAME", "End the hold of a switch", "The schedule and demand then decide the turn again.", func(ctx context.Context, c *client.Client, args []string) error {
		resp, err := c.TimeShares.SwitchTimeShare(ctx, &berthv1.SwitchTimeShareRequest{Name: args[0], Resume: true})
		if err != nil {
			return err
		}
		return a.Report(resp, "Time share %s follows its schedule and demand again.", args[0])
	}))
}
