package node

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// defaultDrainDeadline applies when no deadline flag is given.
const defaultDrainDeadline = time.Hour

// drainFlags are the flags of `node drain`.
type drainFlags struct {
	enable, disable, keepIneligible bool
	deadline                        time.Duration
	noDeadline, force, ignoreSystem bool
	reason                          string
	detach, monitor, dryRun         bool
}

func (a *app) nodeDrain() *cobra.Command {
	var f drainFlags
	var cmd *cobra.Command
	cmd = a.Remote("drain NODE", "Move all allocations off a node",
		"Marks the node ineligible and moves its allocations, within each group's disruption budget. An allocation is stopped only after its "+
			"replacement is placed, so the drain waits if no other node has capacity. Batch jobs run to completion, and system jobs stop last. At the deadline, all remaining allocations "+
			"are stopped. The node stays ineligible until you run `berth node drain -disable` or `berth node eligibility -enable`. "+
			"If the host runs Berth's Ceph, the command also waits until Ceph can spare it, and fails at the deadline.\n\n"+
			"The command first warns about work that cannot move, and if the other hosts would no longer survive the loss of one of them. "+
			"A VM migrates live, and is replaced like a service after three failed attempts. A stopped VM moves and stays stopped. "+
			"A gang's instances move together. The drain is complete once persistent disks, and volumes with the setting follow, have moved.\n\n"+
			"Exit codes: 0 if the node is empty, 1 on error, 2 if some replacements are not placed yet, 130 if interrupted (the drain continues).",
		func(ctx context.Context, c *client.Client, args []string) error {
			if conflict := f.conflict(cmd); conflict != "" {
				return cli.UsageError(cmd, "%s", conflict)
			}
			return a.drain(ctx, c, args[0], &f)
		})
	flags := cmd.Flags()
	flags.BoolVar(&f.enable, "enable", false, "start a drain (the default), or update one in progress")
	flags.BoolVar(&f.disable, "disable", false, "cancel the drain and mark the node eligible; moved allocations do not return")
	flags.BoolVar(&f.keepIneligible, "keep-ineligible", false, "with -disable, leave the node ineligible")
	flags.DurationVar(&f.deadline, "deadline", defaultDrainDeadline, "stop the remaining allocations after this `duration`, regardless of disruption budgets")
	flags.BoolVar(&f.noDeadline, "no-deadline", false, "wait indefinitely")
	flags.BoolVar(&f.force, "force", false, "stop all allocations immediately, including batch jobs; asks for confirmation")
	flags.BoolVar(&f.ignoreSystem, "ignore-system", false, "leave system jobs running")
	flags.StringVar(&f.reason, "reason", "", "`text` that records why the node is drained")
	flags.BoolVar(&f.detach, "detach", false, "do not wait until the node is empty")
	flags.BoolVar(&f.monitor, "monitor", false, "watch a drain in progress without changing it")
	flags.BoolVar(&f.dryRun, "dry-run", false, "only show what could not move, and whether the failure margin would remain; exit with 2 if the drain could not finish")
	a.WithYes(cmd)
	a.WithOutput(cmd)
	cmd.ValidArgsFunction = a.CompleteNodes
	return cmd
}

// conflict describes an invalid combination of flags, or returns "".
func (f *drainFlags) conflict(cmd *cobra.Command) string {
	isSet := func(name string) bool { return cmd.Flags().Changed(name) }
	deadlines := 0
	for _, name := range []string{"deadline", "no-deadline", "force"} {
		if isSet(name) {
			deadlines++
		}
	}
	switch {
	case f.enable && f.disable || f.monitor && (f.enable || f.disable):
		return "-enable, -disable and -monitor are mutually exclusive"
	case deadlines > 1:
		return "-deadline, -no-deadline and -force are mutually exclusive"
	case (f.disable || f.monitor) && (deadlines > 0 || f.ignoreSystem || f.reason != ""):
		return "-deadline, -no-deadline, -force, -ignore-system and -reason apply only when starting a drain"
	case f.keepIneligible && !f.disable:
		return "-keep-ineligible requires -disable"
	case f.dryRun && (f.disable || f.monitor):
		return "-dry-run applies only when starting a drain"
	case f.monitor && f.detach:
		return "-monitor and -detach are mutually exclusive"
	case f.deadline < 0:
		return "-deadline must not be negative"
	}
	return ""
}

func (f *drainFlags) request(node string) *berthv1.DrainNodeRequest {
	req := &berthv1.DrainNodeRequest{NodeId: node, IgnoreSystem: f.ignoreSystem, Disable: f.disable, KeepIneligible: f.keepIneligible, Reason: f.reason}
	switch {
	case f.disable || f.noDeadline:
	case f.force:
		req.Deadline = durationpb.New(0)
	default:
		req.Deadline = durationpb.New(f.deadline)
	}
	return req
}

func (a *app) drain(ctx context.Context, c *client.Client, name string, f *drainFlags) error {
	n, err := c.Nodes.GetNode(ctx, &berthv1.GetNodeRequest{NodeId: name})
	if err != nil {
		return err
	}
	if f.dryRun {
		return a.planDrain(ctx, c, n)
	}
	if !f.disable && !f.monitor {
		a.warnOfDrain(ctx, c, n)
	}
	if err := a.ConfirmIf(f.force, "Stop all allocations on node %s (%s) now?", cli.NodeLabel(n.GetName(), n.GetId()), ui.ShortID(n.GetId())); err != nil {
		return err
	}
	w := &drainWatch{app: a, client: c, quiet: a.Structured(), remaining: map[string]*berthv1.Alloc{}, printed: map[string]bool{}, jobs: map[string]*berthv1.Job{}}
	if !f.disable && !f.detach {
		if err := w.begin(ctx, n); err != nil { // before the first allocation moves
			return err
		}
	}
	if !f.monitor {
		if n, err = c.Nodes.DrainNode(ctx, f.request(n.GetId())); err != nil {
			return err
		}
	}
	switch {
	case f.disable:
		return a.Show(n, func() { a.printDrainDisabled(n) })
	case f.detach:
		return a.Show(n, func() { a.printDrain(n) })
	}
	n, err = w.run(ctx, n)
	if a.Structured() && n != nil {
		if serr := a.Show(n, nil); serr != nil {
			return serr
		}
	}
	return err
}

func (a *app) printDrainDisabled(n *berthv1.Node) {
	if n.GetEligibility() == berthv1.Node_ineligible {
		a.Printf("Disabled the drain of %s. The node remains ineligible.\n", cli.NodeLabel(n.GetName(), n.GetId()))
		return
	}
	a.Printf("Disabled the drain of %s. The node is eligible.\n", cli.NodeLabel(n.GetName(), n.GetId()))
}

// printDrain prints the state of a node's drain.
func (a *app) printDrain(n *berthv1.Node) {
	d := n.GetDrain()
	if d == nil {
		return
	}
	switch {
	case d.GetDoneTime() != nil:
		a.Printf("%s: finished %s", a.Paint(ui.Warn, "drained"), ui.Ago(d.GetDoneTime()))
	default:
		a.Printf("%s: started %s, %s", a.Paint(ui.Warn, "draining"), ui.Ago(d.GetStartTime()), formatDeadline(d, time.Now()))
	}
	if d.GetIgnoreSystem() {
		a.Printf("; ignoring system jobs")
	}
	if d.GetReason() != "" {
		a.Printf("; %s", ui.OneLine(d.GetReason()))
	}
	a.Printf("\n")
}

// formatDeadline describes the time left for a drain.
func formatDeadline(d *berthv1.Drain, now time.Time) string {
	switch at := d.GetDeadline(); {
	case at == nil:
		return "no deadline"
	case !at.AsTime().After(now):
		return "deadline reached"
	default:
		return "deadline in " + ui.Age(at.AsTime().Sub(now)+time.Second/2)
	}
}
