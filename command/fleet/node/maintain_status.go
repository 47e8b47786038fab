package node

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) maintainStatus() *cobra.Command {
	var monitor bool
	var cmd *cobra.Command
	cmd = a.Remote("status [NAME]", "Show the progress of a maintenance", "Without NAME, lists all maintenances.", func(ctx context.Context, c *client.Client, args []string) error {
		if monitor && (len(args) == 0 || a.Structured()) {
			return cli.UsageError(cmd, "-monitor needs NAME, and prints only text")
		}
		switch {
		case len(args) == 0:
			return a.listMaintenances(ctx, c)
		case monitor:
			return a.followMaintenance(ctx, c, args[0])
		}
		r, err := c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: fleetkind.Maintenance.Name, Name: args[0]})
		if err != nil {
			return err
		}
		return a.Show(r, func() { a.printMaintenance(r) })
	})
	cmd.Flags().BoolVar(&monitor, "monitor", false, "print each step until the maintenance stops, and exit as start does")
	return a.WithOutput(cmd)
}

// MaintenanceTable lists maintenances.
var MaintenanceTable = cli.Table[*berthv1.Resource]{
	Empty: "No maintenances. Start one with: berth node maintain start",
	Columns: []ui.Column{{Title: "NAME", Shrink: 10}, {Title: "STATE"}, {Title: "NODES"},
		{Title: "CREATED", Drop: 1}, {Title: "REASON", Shrink: 20, Drop: 2}},
	Row: func(r *berthv1.Resource) []any {
		s := fleetkind.MaintenanceStatus(r)
		return []any{r.GetName(), ui.Status(cmp.Or(s.GetState(), "pending")), s.GetProgress(), ui.Ago(r.GetCreateTime()), ui.OneLine(s.GetReason())}
	},
}

func (a *app) listMaintenances(ctx context.Context, c *client.Client) error {
	all, err := cli.Resources(ctx, c, fleetkind.Maintenance.Name)
	if err != nil {
		return err
	}
	return MaintenanceTable.Show(a.App, all)
}

func (a *app) printMaintenance(r *berthv1.Resource) {
	s := fleetkind.MaintenanceStatus(r)
	a.printMaintenanceState(r.GetName(), s)
	if nodes := slices.Concat(s.GetFinished(), s.GetActive()); len(nodes) > 0 {
		cli.Table[*berthv1.NodeMaintenance]{
			Columns: []ui.Column{{Title: "NODE", Shrink: 10}, {Title: "RACK", Drop: 1}, {Title: "STEP"},
				{Title: "SINCE", Drop: 2}, {Title: "MESSAGE", Shrink: 20, Drop: 3}},
			Row: func(n *berthv1.NodeMaintenance) []any {
				return []any{n.GetName(), n.GetRack(), stepText(n), ui.Ago(n.GetStepTime()), n.GetMessage()}
			},
		}.Print(a.App, nodes)
	}
	if next := s.GetNext(); len(next) > 0 {
		a.Printf("Next: %s", strings.Join(next, ", "))
		if more := int(s.GetTotal()-s.GetDone()-s.GetSkipped()) - len(s.GetActive()) - len(next); more > 0 {
			a.Printf(" and %d more", more)
		}
		a.Printf("\n")
	}
	a.printMaintenanceAdvice(r.GetName(), s)
}

func stepText(n *berthv1.NodeMaintenance) string {
	if n.GetFailed() {
		return n.GetStep() + " failed"
	}
	return n.GetStep()
}

func (a *app) printMaintenanceState(name string, s *berthv1.MaintenanceStatus) {
	a.Printf("Maintenance %s: %s, %d of %s done", name, a.Status(cmp.Or(s.GetState(), "pending")), s.GetDone(), ui.Count(s.GetTotal(), "node"))
	if s.GetSkipped() > 0 {
		a.Printf(", %d skipped", s.GetSkipped())
	}
	if s.GetEndTime() != nil {
		a.Printf(", in %s", s.GetEndTime().AsTime().Sub(s.GetStartTime().AsTime()).Round(time.Second))
	}
	a.Printf(".\n")
	if s.GetReason() != "" {
		a.Printf("Reason: %s\n", ui.OneLine(s.GetReason()))
	}
}

func (a *app) printMaintenanceAdvice(name string, s *berthv1.MaintenanceStatus) {
	for _, n := range s.GetActive() {
		if !n.GetFailed() {
			continue
		}
		if namespace, job := fleetkind.SplitJob(n.GetJob()); job != "" && strings.HasSuffix(n.GetStep(), "job") {
			a.Printf("Show the job:  berth job status -n %s %s\n", namespace, job)
		}
		a.Printf("Retry:         berth node maintain resume %s\nSkip the node: berth node maintain skip %[1]s %s\n", name, n.GetName())
		return
	}
	switch s.GetState() {
	case fleetkind.MaintenancePaused:
		a.Printf("Continue with: berth node maintain resume %s\n", name)
	case fleetkind.MaintenanceFailed:
		a.Printf("Remove it with: berth delete maintenance %s\n", name)
	}
}

// stopped reports whether a maintenance has ended, or waits for an operator with no node in progress.
func stopped(s *berthv1.MaintenanceStatus) bool {
	moving := slices.ContainsFunc(s.GetActive(), func(n *berthv1.NodeMaintenance) bool { return !n.GetFailed() && n.GetStep() != "wait" })
	return s.GetEndTime() != nil || !moving && (s.GetState() == fleetkind.MaintenanceFailed || s.GetState() == fleetkind.MaintenancePaused)
}

// followMaintenance prints each step until the maintenance stops. It outlasts elections and restarts
// of servers, which a maintenance may cause.
func (a *app) followMaintenance(ctx context.Context, c *client.Client, name string) error {
	var status *berthv1.MaintenanceStatus
	shown := map[string]string{}
	err := a.WatchResource(ctx, c, fleetkind.Maintenance.Name, name, func(r *berthv1.Resource) bool {
		status = fleetkind.MaintenanceStatus(r)
		current := r.GetStatus().GetObservedGeneration() == r.GetGeneration()
		for _, n := range slices.Concat(status.GetFinished(), status.GetActive()) {
			line := strings.TrimSuffix(stepText(n)+": "+ui.OneLine(n.GetMessage()), ": ")
			if current && shown[n.GetNodeId()] != line && (n.GetMessage() != "" || line == "done" || line == "skipped") {
				shown[n.GetNodeId()] = line
				a.Printf("  %s  %s  %s\n", time.Now().Format(time.TimeOnly), n.GetName(), line)
			}
		}
		return current && stopped(status)
	})
	if ctx.Err() != nil {
		a.Note("The maintenance continues. Pause it with: berth node maintain pause %s", name)
	}
	if err != nil {
		return err
	}
	a.printMaintenanceState(name, status)
	a.printMaintenanceAdvice(name, status)
	if status.GetState() != fleetkind.MaintenanceComplete {
		return &cli.ExitStatus{Code: cli.ExitError}
	}
	return nil
}
