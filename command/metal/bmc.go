package metal

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) machinePower() *cobra.Command {
	cmd := a.machineLeaf("power NAME [ACTION]", "Show or change a machine's power state",
		"ACTION is status (the default), on, off, soft (ask the operating system to shut down), cycle or reset.",
		func(ctx context.Context, c *client.Client, args []string) error {
			q := &berthv1.PowerMachineRequest{Machine: args[0]}
			if len(args) > 1 {
				q.Action = args[1]
			}
			r, err := c.Machines.PowerMachine(ctx, q)
			if err != nil {
				return err
			}
			return a.Report(r, "The power of %s is %s.", args[0], r.GetPower())
		})
	cmd.Example = "  berth machine power m14\n  berth machine power m14 cycle"
	return a.WithOutput(cmd)
}

func (a *app) machineConsole() *cobra.Command {
	var start berthv1.MachineConsoleStart
	var linger time.Duration
	cmd := a.machineLeaf("console NAME", "Attach to a machine's serial console",
		"On a terminal, detach with Ctrl-]. If standard input is not a terminal, it is sent to the console, and the command detaches after the input ends and the -linger time has passed.",
		func(ctx context.Context, c *client.Client, args []string) error {
			start.Machine = args[0]
			if start.GetRecorded() {
				return c.AttachMachine(ctx, &start, nil, a.Out)
			}
			return a.AttachConsole(ctx, args[0], "machine", linger, func(ctx context.Context, in io.Reader) error { return c.AttachMachine(ctx, &start, in, a.Out) })
		})
	cmd.Example = "  berth machine console m14\n  berth machine console -recorded m14"
	cmd.Flags().BoolVar(&start.Recorded, "recorded", false, "print the output recorded during the last operation")
	cmd.Flags().DurationVar(&linger, "linger", 2*time.Second, "`duration` to stay attached after piped input ends")
	return cmd
}

func (a *app) machineSensors() *cobra.Command {
	var q berthv1.GetMachineSensorsRequest
	cmd := a.machineLeaf("sensors NAME", "Show a machine's sensors and event log", "", func(ctx context.Context, c *client.Client, args []string) error {
		q.Machine = args[0]
		r, err := c.Machines.GetMachineSensors(ctx, &q)
		if err != nil {
			return err
		}
		return a.Show(r, func() { a.printSensors(r, q.GetEvents()) })
	})
	cmd.Example = "  berth machine sensors -events m14"
	cmd.Flags().BoolVar(&q.Events, "events", false, "also show the BMC's event log")
	return a.WithOutput(cmd)
}

func (a *app) printSensors(r *berthv1.GetMachineSensorsResponse, events bool) {
	for _, warning := range r.GetWarnings() {
		a.Note("Warning: %s", ui.OneLine(warning))
	}
	styles := map[string]ui.Style{"ok": ui.Good, "warning": ui.Warn, "critical": ui.Bad}
	cli.Table[*berthv1.MachineSensor]{
		Columns: []ui.Column{{Title: "SENSOR", Shrink: 12}, {Title: "VALUE", Right: true}, {Title: "UNIT"}, {Title: "STATUS"}},
		Row: func(s *berthv1.MachineSensor) []any {
			value := ""
			if s.Value != nil {
				value = strconv.FormatFloat(s.GetValue(), 'g', 6, 64)
			}
			return []any{s.GetName(), value, s.GetUnit(), ui.Cell{Text: s.GetStatus(), Style: styles[s.GetStatus()]}}
		},
	}.Print(a.App, r.GetSensors())
	if !events {
		return
	}
	a.Printf("\n")
	cli.Table[*berthv1.MachineEvent]{
		Columns: []ui.Column{{Title: "EVENT"}, {Title: "TIME"}, {Title: "SEVERITY"}, {Title: "MESSAGE", Shrink: 20}},
		Row: func(e *berthv1.MachineEvent) []any {
			at := ""
			if e.GetTime() != nil {
				at = e.GetTime().AsTime().Format(time.RFC3339)
			}
			return []any{e.GetId(), at, ui.Cell{Text: e.GetSeverity(), Style: styles[e.GetSeverity()]}, e.GetMessage()}
		},
	}.Print(a.App, r.GetEvents())
}

func (a *app) machineFencing() *cobra.Command {
	var edits []func(*berthv1.FencingPolicy)
	cmd := a.machineLeaf("fencing", "Show or change the fencing policy for lost hosts",
		"Fencing powers off a lost host through its BMC, so that its allocations can safely restart on other nodes. A host is lost when its node is down or disconnected. Fencing applies to machines that were enrolled with -host-node, and to machines installed by a metal job whose task config has a join block. It is off by default.",
		func(ctx context.Context, c *client.Client, _ []string) error {
			p, err := c.Machines.GetFencingPolicy(ctx, &berthv1.GetFencingPolicyRequest{})
			if err == nil && len(edits) > 0 {
				for _, edit := range edits {
					edit(p)
				}
				p, err = c.Machines.SetFencingPolicy(ctx, &berthv1.SetFencingPolicyRequest{Policy: p})
			}
			if err != nil {
				return err
			}
			return a.Show(p, func() {
				a.Printf("Enabled   %t\nDelay     %s\nBudget    %s per %s\nMax lost  %d%% of hosts\n",
					p.GetEnabled(), p.GetDelay().AsDuration(), ui.Count(p.GetBudget(), "host"), p.GetWindow().AsDuration(), p.GetMaxLostPercent())
			})
		})
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	cmd.Example = "  berth machine fencing\n  berth machine fencing -enable -delay 5m -budget 2"
	flags := cmd.Flags()
	flags.BoolFunc("enable", "fence lost hosts; -enable=false turns it off", policyEdit(&edits, strconv.ParseBool, func(p *berthv1.FencingPolicy, on bool) { p.Enabled = on }))
	flags.Func("delay", "`duration` for which a host must be lost before it is fenced", policyEdit(&edits, time.ParseDuration, func(p *berthv1.FencingPolicy, d time.Duration) { p.Delay = durationpb.New(d) }))
	flags.Func("window", "`duration` of the window for -budget", policyEdit(&edits, time.ParseDuration, func(p *berthv1.FencingPolicy, d time.Duration) { p.Window = durationpb.New(d) }))
	flags.Func("budget", "maximum `number` of hosts fenced per window", policyEdit(&edits, parsePositive, func(p *berthv1.FencingPolicy, n uint32) { p.Budget = n }))
	flags.Func("max-lost", "suspend fencing while more than this `percentage` of hosts is lost", policyEdit(&edits, parsePositive, func(p *berthv1.FencingPolicy, n uint32) { p.MaxLostPercent = n }))
	return a.WithOutput(cmd)
}

// policyEdit returns a flag handler that records an edit.
func policyEdit[T any](edits *[]func(*berthv1.FencingPolicy), parse func(string) (T, error), set func(*berthv1.FencingPolicy, T)) func(string) error {
	return func(text string) error {
		value, err := parse(text)
		*edits = append(*edits, func(p *berthv1.FencingPolicy) { set(p, value) })
		return err
	}
}

func parsePositive(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("%q is not a positive integer", text)
	}
	return uint32(n), nil
}
