package node

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) nodePower() *cobra.Command {
	var events bool
	cmd := cli.List(a.App, "power [POOL]", "Show which hosts sleep, why the others stay on, and the energy saved",
		"Lists the node pools that have a power or borrow block. Energy is known only for hosts whose BMCs measure power.",
		func(ctx context.Context, c *client.Client, args []string) ([]*berthv1.PoolPower, error) {
			resp, err := c.PoolPower.ListPoolPower(ctx, &berthv1.ListPoolPowerRequest{Pool: strings.Join(args, "")})
			return resp.GetPools(), err
		}, func(pools []*berthv1.PoolPower) {
			if len(pools) == 0 {
				a.Printf("No node pool powers off or borrows hosts. Add a power block to a node_pool.\n")
			}
			for i, p := range pools {
				if i > 0 {
					a.Printf("\n")
				}
				a.printPoolPower(p, events)
			}
		})
	cmd.Flags().BoolVar(&events, "events", false, "also list the pool's latest actions")
	return cmd
}

func (a *app) printPoolPower(p *berthv1.PoolPower, events bool) {
	a.Printf("%s  %s\n", a.Paint(ui.Bold, "pool "+p.GetPool()), formatEnergy(p.GetEnergy()))
	if why := p.GetPaused(); why != "" {
		a.Printf("%s: %s\n", a.Paint(ui.Warn, "paused"), ui.OneLine(why))
	}
	cli.Table[*berthv1.PoolHost]{
		Columns: []ui.Column{{Title: "HOST"}, {Title: "STATE"}, {Title: "SINCE", Drop: 2}, {Title: "SAVING", Right: true, Drop: 1}, {Title: "REASON", Shrink: 20}},
		Row: func(h *berthv1.PoolHost) []any {
			state, since, saving := ui.Status(h.GetState()), "-", "-"
			if h.GetBorrowed() {
				state.Text += " (borrowed)"
			}
			if h.GetSince() != nil {
				since = ui.Ago(h.GetSince())
			}
			if h.SavingWatts != nil {
				saving = fmt.Sprintf("%.0f W", h.GetSavingWatts())
			} else if h.GetState() == "asleep" {
				saving = "unknown"
			}
			return []any{h.GetName(), state, since, saving, cmp.Or(h.GetReason(), "-")}
		},
	}.Section(a.App, p.GetHosts())
	if events {
		cli.Table[*berthv1.PoolPowerEvent]{
			Columns: []ui.Column{{Title: "TIME"}, {Title: "HOST"}, {Title: "ACTION"}, {Title: "REASON", Shrink: 20}},
			Row: func(e *berthv1.PoolPowerEvent) []any {
				return []any{ui.Ago(e.GetTime()), e.GetHost(), e.GetAction(), cmp.Or(e.GetReason(), "-")}
			},
		}.Section(a.App, p.GetEvents())
	}
}

func formatEnergy(e *berthv1.PoolEnergy) string {
	var parts []string
	if e.GetMeasuredHours() > 0 {
		parts = append(parts, fmt.Sprintf("saves %.0f W; saved %.2f kWh in %.1f host-hours", e.GetSavingWatts(), e.GetSavedWattHours()/1000, e.GetMeasuredHours()))
	}
	if e.GetUnmeasuredHours() > 0 {
		parts = append(parts, fmt.Sprintf("the saving of %.1f host-hours is unknown", e.GetUnmeasuredHours()))
	}
	return cmp.Or(strings.Join(parts, "; "), "no host has slept yet")
}

func (a *app) nodeWake() *cobra.Command {
	cmd := a.Remote("wake NODE", "Power on a host that its pool has put to sleep",
		"The host may sleep again after the pool's idle_time; keep_on in the pool's power block prevents that. "+
			"For a host that is on, this lets the pool try again after a failed drain or power-off.",
		func(ctx context.Context, c *client.Client, args []string) error {
			resp, err := c.PoolPower.WakeNode(ctx, &berthv1.WakeNodeRequest{NodeId: args[0]})
			switch name := cli.NodeLabel(resp.GetName(), resp.GetNodeId()); {
			case err != nil:
				return err
			case resp.GetUnchanged():
				a.Printf("Node %s is already on.\n", name)
			default:
				a.Printf("Waking node %s. See: berth node status %[1]s\n", name)
			}
			return nil
		})
	cmd.ValidArgsFunction = a.CompleteNodes
	return cmd
}

// printPower prints what a node's pool is doing to its host.
func (a *app) printPower(n *berthv1.Node) {
	p, name := n.GetHold().GetPower(), cli.NodeLabel(n.GetName(), n.GetId())
	state, next := map[berthv1.HostPower_Phase]string{
		berthv1.HostPower_draining: "being drained by its pool", berthv1.HostPower_stopping: "being powered off by its pool",
		berthv1.HostPower_off: "powered off by its pool", berthv1.HostPower_waking: "waking", berthv1.HostPower_failed: "did not wake",
	}[p.GetPhase()], "See: berth node power"
	a.Printf("%s: %s", state, ui.Ago(p.GetSince()))
	if p.GetReason() != "" {
		a.Printf("; %s", ui.OneLine(p.GetReason()))
	}
	if p.GetPhase() == berthv1.HostPower_off || p.GetPhase() == berthv1.HostPower_failed {
		next = "Wake with: berth node wake " + name
	}
	a.Printf(". %s\n", next)
}
