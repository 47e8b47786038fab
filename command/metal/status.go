package metal

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) machineStatus() *cobra.Command {
	var wait bool
	cmd := a.machineLeaf("status [NAME]", "Show a machine's state, operation and inventory", "Without NAME, lists the machines.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if len(args) == 0 {
				list, err := List(ctx, c, &berthv1.ListMachinesRequest{})
				if err != nil {
					return err
				}
				return a.finishMachineList(ctx, c, &machineFlags{detach: !wait}, list)
			}
			m, err := c.Machines.GetMachine(ctx, &berthv1.GetMachineRequest{Machine: args[0]})
			if err == nil && wait {
				m, err = a.awaitMachine(ctx, c, m, m.Busy() && !a.Structured())
			}
			if err != nil {
				return err
			}
			if err := a.Show(m, func() { a.printMachine(m) }); err != nil || !wait {
				return err
			}
			return quarantineExit(m)
		})
	cmd.Example = "  berth machine status m14\n  berth machine status -wait m14"
	cmd.Flags().BoolVar(&wait, "wait", false, "follow the current operation first, and exit with 1 if the machine is quarantined")
	return a.WithOutput(cmd)
}

func (a *app) printMachine(m *berthv1.Machine) {
	state := machineStateCell(m)
	a.Printf("%s  %s  power %s  %s\n", a.Paint(ui.Bold, m.GetName()), a.Paint(state.Style, state.Text), m.GetPower(), ui.OneLine(m.GetClass()))
	for _, row := range machineSummary(m) {
		if value := strings.Join(strings.Fields(ui.OneLine(row[1])), " "); value != "" {
			a.Printf("%-12s %s\n", row[0], value)
		}
	}
	if op := m.GetOperation(); op != nil {
		a.printOperation(m, op)
	}
	if m.GetQuarantine() != nil {
		a.printQuarantine(m)
	}
	if m.GetInventory() == nil {
		return
	}
	a.Printf("\n")
	a.printDisks(m)
	a.Printf("\n")
	a.printNICs(m)
}

// machineSummary returns the labels and values that describe a machine. Values may be empty.
func machineSummary(m *berthv1.Machine) [][2]string {
	spec, bmc, inventory := m.GetSpec(), m.GetBmcInfo(), m.GetInventory()
	fields := [][2]string{
		{"ID", m.GetId()},
		{"Phase", m.GetPhase().String() + ", entered " + ui.Ago(m.GetPhaseTime())},
		{"Maintenance", m.GetMaintenance()},
		{"BMC", strings.Join([]string{spec.GetBmc(), bmc.GetVendor(), bmc.GetModel(), bmc.GetFirmwareVersion()}, " ")},
		{"Certificate", spec.GetTlsFingerprint()},
		{"Boot", strings.Join([]string{spec.GetBootMethod(), spec.GetBootAddress()}, " ")},
		{"Conductor", cmp.Or(m.GetConductor().GetNodeName(), "none") + " (zone " + spec.GetZone() + ")"},
		{"Cabling", machineCabling(spec)},
		{"Network", m.GetInstallation().GetAttachment().GetNetwork()},
		{"Rack", spec.GetRack()},
		{"System", strings.Join([]string{inventory.GetVendor(), inventory.GetProduct(), inventory.GetSerial(), inventory.GetFirmware()}, " ")},
		{"Hardware", machineHardware(inventory)},
		{"Host node", cmp.Or(spec.GetHostNode(), m.GetInstallation().GetNodeName())},
		{"Not fenced", m.GetFenceBlocked()},
		{"Addresses", strings.Join(m.GetInstallation().GetAddresses(), ", ")},
	}
	if owner := m.GetOwner(); owner != nil {
		fields = append(fields, [2]string{"Owner", owner.GetNamespace() + "/" + owner.Instance()}, [2]string{"Allocation", ui.ShortID(m.GetAllocId())})
	}
	if installed := m.GetInstallation(); installed.GetAdopted() {
		fields = append(fields, [2]string{"Installed", "unknown system, adopted " + ui.Ago(installed.GetTime())})
	} else if installed != nil {
		name, digest, _ := strings.Cut(installed.GetImage(), "@")
		fields = append(fields, [2]string{"Installed", fmt.Sprintf("%s (%.19s), %s", name, digest, ui.Ago(installed.GetTime()))})
	}
	if m.GetFenceTime() != nil {
		fields = append(fields, [2]string{"Fenced", ui.Ago(m.GetFenceTime())})
	}
	if m.GetRestored() {
		fields = append(fields, [2]string{"Restored", "from a snapshot; confirm the record with berth machine retry " + m.GetName()})
	}
	return fields
}

func machineCabling(spec *berthv1.MachineSpec) string {
	if spec.GetPhysicalNetwork() == "" {
		return ""
	}
	text := fmt.Sprintf("physical network %s, provisioning VLAN %d", spec.GetPhysicalNetwork(), spec.GetProvisioningVlan())
	if spec.GetSwitch() != "" {
		text += fmt.Sprintf(", port %s of %s", spec.GetSwitchPort(), spec.GetSwitch())
	}
	return text
}

func machineHardware(inventory *berthv1.MachineInventory) string {
	if inventory == nil {
		return ""
	}
	var cores int
	var mib uint64
	for _, cell := range inventory.GetHardware().GetCells() {
		cores, mib = cores+len(cell.GetCores()), mib+cell.GetMemoryMib()
	}
	parts := []string{inventory.GetArch(), ui.Count(cores, "core"), ui.MiB(mib)}
	devices := map[string]int{}
	for _, d := range inventory.GetHardware().GetDevices() {
		devices[d.GetKind()+" "+d.GetModel()]++
	}
	for _, model := range cli.SortedKeys(devices) {
		parts = append(parts, fmt.Sprintf("%d %s", devices[model], model))
	}
	return strings.Join(parts, ", ")
}

func (a *app) printOperation(m *berthv1.Machine, op *berthv1.MachineOperation) {
	p, attempt, until := op.GetProgress(), "", time.Now()
	if p.GetAttempt() > 0 {
		attempt = fmt.Sprintf(", attempt %d of %d", p.GetAttempt(), p.GetMaxAttempts())
	}
	if m.GetQuarantine() != nil {
		until = m.GetQuarantine().GetTime().AsTime()
	}
	a.Printf("\n%-12s %s%s\n", "Operation", operationText(op), attempt)
	for _, s := range p.GetStages() {
		if s.GetFinishTime() != nil {
			a.Printf("%s\n", stageLine(s, s.GetFinishTime().AsTime()))
		} else {
			a.Printf("%s\n", a.Paint(ui.Warn, stageLine(s, until)))
		}
	}
	if m.Busy() && p != nil {
		a.Printf("  Now      %s\n", ui.OneLine(stepText(p)))
	}
	if m.Busy() && p.GetLastError() != nil {
		a.Printf("  Before   %s\n", ui.OneLine(p.GetLastError().GetReason()))
	}
}

func (a *app) printDisks(m *berthv1.Machine) {
	cli.Table[*berthv1.MachineDisk]{
		Columns: []ui.Column{{Title: "DISK"}, {Title: "TYPE"}, {Title: "SIZE", Right: true}, {Title: "SERIAL"},
			{Title: "WWN", Drop: 2}, {Title: "MODEL", Drop: 1}, {Title: "CONTENT"}},
		Row: func(d *berthv1.MachineDisk) []any {
			content := "data"
			if d.Same(m.GetInstallation().GetRootDisk()) {
				content = "root"
			} else if d.GetBlank() {
				content = "blank"
			}
			return []any{d.GetName(), d.GetType(), bytesize.Format(d.GetSizeBytes()), d.GetSerial(), d.GetWwn(), d.GetModel(), content}
		},
	}.Print(a.App, m.GetInventory().GetDisks())
}

func (a *app) printNICs(m *berthv1.Machine) {
	cli.Table[*berthv1.MachineNic]{
		Columns: []ui.Column{{Title: "NIC"}, {Title: "MAC"}, {Title: "LINK"}, {Title: "SWITCH", Shrink: 10}, {Title: "PORT", Shrink: 8}},
		Row: func(nic *berthv1.MachineNic) []any {
			name, link := nic.GetName(), "down"
			if nic.GetMac() == m.GetSpec().GetBootMac() {
				name += " (boot)"
			}
			if nic.GetLink() && nic.GetSpeedMbit() > 0 {
				link = fmt.Sprintf("%d Mbit/s", nic.GetSpeedMbit())
			} else if nic.GetLink() {
				link = "up"
			}
			return []any{name, nic.GetMac(), link, cmp.Or(nic.GetNeighbor().GetSystemName(), nic.GetNeighbor().GetChassisId()), nic.GetNeighbor().GetPortId()}
		},
	}.Print(a.App, m.GetInventory().GetNics())
}
