package metal

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/program"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Commands returns `berth machine`.
func Commands(core *cli.App) *cobra.Command {
	a := &app{core}
	return a.Group("machine", "Manage bare-metal machines",
		`A machine is a physical server with a baseboard management controller (BMC). Enroll it, then install an operating system on it with a job whose driver is "metal".`,
		a.machineEnroll(), a.machineImport(), a.machineList(), a.machineStatus(), a.machineInspect(), a.machinePower(), a.machineConsole(),
		a.machineSensors(), a.machineCheck(), a.machineClean(), a.machineReinstall(), a.machineAdopt(), a.machineRescue(), a.machineMaintenance(),
		a.machineRetry(), a.machineDelete(), a.machineFencing(),
		a.Delegate(program.Daemon, "machine ramdisk", "Manage the ramdisk that inspects, installs and cleans machines"),
		a.conductorCommands())
}

// machineLeaf is like Remote for a command whose first argument is a machine.
func (a *app) machineLeaf(use, short, long string, do cli.RemoteFunc) *cobra.Command {
	cmd := a.Remote(use, short, long, do)
	cmd.ValidArgsFunction = a.completeMachines()
	return cmd
}

func (a *app) completeMachines() cobra.CompletionFunc {
	return a.Complete(func(ctx context.Context, c *client.Client, prefix string) (names []string, err error) {
		r, err := c.Machines.ListMachines(ctx, &berthv1.ListMachinesRequest{Prefix: prefix, PageSize: cli.CompleteCount, Stale: true})
		for _, m := range r.GetMachines() {
			names = append(names, m.GetName()+"\t"+machineState(m))
		}
		return names, err
	})
}

// machineState returns "quarantined" or "maintenance" if either applies, and otherwise the phase.
func machineState(m *berthv1.Machine) string {
	switch {
	case m.GetQuarantine() != nil:
		return "quarantined"
	case m.GetMaintenance() != "":
		return "maintenance"
	}
	return m.GetPhase().String()
}

func machineStateCell(m *berthv1.Machine) ui.Cell {
	cell := ui.Cell{Text: machineState(m)}
	switch {
	case m.GetQuarantine() != nil:
		cell.Style = ui.Bad
	case m.GetMaintenance() != "", m.Busy():
		cell.Style = ui.Warn
	case m.GetPhase() == berthv1.Machine_active, m.GetPhase() == berthv1.Machine_available:
		cell.Style = ui.Good
	}
	return cell
}

// machineActivity returns what a machine is doing or waiting for.
func machineActivity(m *berthv1.Machine) string {
	switch {
	case m.GetQuarantine() != nil:
		return m.GetQuarantine().GetStage() + " failed"
	case m.GetMaintenance() != "":
		return m.GetMaintenance()
	case m.GetConductor().GetNodeId() == "" && berthv1.RequirementOf(m.GetSpec()).Level > 0:
		return fmt.Sprintf("no conductor with feature level %d in zone %s", berthv1.RequirementOf(m.GetSpec()).Level, m.GetSpec().GetZone())
	case m.GetConductor().GetNodeId() == "":
		return "no conductor in zone " + m.GetSpec().GetZone()
	case m.GetFenceBlocked() != "":
		return "not fenced: " + m.GetFenceBlocked()
	}
	return cmp.Or(stepText(m.GetOperation().GetProgress()), m.GetOperation().GetReason())
}

func (a *app) machineList() *cobra.Command {
	var q berthv1.ListMachinesRequest
	cmd := cli.List(a.App, "list", "List machines", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.Machine, error) {
		return List(ctx, c, &q)
	}, MachineTable.Printer(a.App))
	cmd.Example = "  berth machine list\n  berth machine list -filter 'phase == \"available\"'"
	cmd.Flags().StringVar(&q.Prefix, "prefix", "", "list only names that start with `prefix`")
	cmd.Flags().StringVar(&q.Filter, "filter", "", "list only machines that match `expression`")
	return cmd
}

// List returns the machines of all pages.
func List(ctx context.Context, c *client.Client, q *berthv1.ListMachinesRequest) ([]*berthv1.Machine, error) {
	return client.All(ctx, c.Machines.ListMachines, q, (*berthv1.ListMachinesResponse).GetMachines)
}

// MachineTable lists machines.
var MachineTable = cli.Table[*berthv1.Machine]{
	EmptyNote: "No machines found. Add one with: berth machine enroll NAME -bmc ADDRESS -boot-mac MAC",
	Columns: []ui.Column{{Title: "MACHINE"}, {Title: "STATE"}, {Title: "POWER", Drop: 1}, {Title: "CLASS", Drop: 2},
		{Title: "ZONE", Drop: 3}, {Title: "OWNER", Shrink: 10}, {Title: "ACTIVITY", Shrink: 12}},
	Row: func(m *berthv1.Machine) []any {
		owner := ""
		if m.GetOwner() != nil {
			owner = m.GetOwner().Instance()
		}
		return []any{m.GetName(), machineStateCell(m), m.GetPower().String(), m.GetClass(), m.GetSpec().GetZone(), owner, machineActivity(m)}
	},
}

func (a *app) machineDelete() *cobra.Command {
	var force bool
	cmd := a.machineLeaf("delete NAME", "Remove a machine from the cluster",
		"Deletes the machine's record and its stored BMC password. The BMC is not contacted, so the power state and the disks are unchanged.",
		func(ctx context.Context, c *client.Client, args []string) error {
			m, err := c.Machines.GetMachine(ctx, &berthv1.GetMachineRequest{Machine: args[0]})
			if err != nil {
				return err
			}
			if err := a.ConfirmIf(force && m.GetAllocId() != "", "Delete machine %s, which runs %s?", m.GetName(), m.GetOwner().Instance()); err != nil {
				return err
			}
			if _, err := c.Machines.DeleteMachine(ctx, &berthv1.DeleteMachineRequest{Machine: m.GetId(), Force: force}); err != nil {
				return err
			}
			a.Printf("Deleted machine %s. Its power state and disks are unchanged.\n", m.GetName())
			return nil
		})
	cmd.Example = "  berth machine delete m14"
	cmd.Flags().BoolVar(&force, "force", false, "delete the machine even if it has an allocation or an operation is writing to its disks")
	return a.WithYes(cmd)
}
