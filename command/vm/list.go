package vm

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func vmList(a *cli.App) *cobra.Command {
	q := &berthv1.ListVMsRequest{}
	cmd := cli.List(a, "list", "List VMs", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.VMInfo, error) {
		return client.All(ctx, c.VMs.ListVMs, q, (*berthv1.ListVMsResponse).GetVms)
	}, func(vms []*berthv1.VMInfo) {
		if len(vms) == 0 && q.GetFilter()+q.GetSearch() != "" {
			a.Printf("No VMs match.\n")
			return
		}
		PrintVMs(a, vms)
	})
	cli.RegisterFilter(cmd, &q.Filter, `state == "running"`)
	cmd.Flags().StringVar(&q.Search, "search", "", "list only VMs with this `text` in their name, host, owner or addresses")
	return cmd
}

// PrintVMs prints a table of VMs.
func PrintVMs(a *cli.App, vms []*berthv1.VMInfo) {
	cli.Table[*berthv1.VMInfo]{
		Empty: a.Suggestion(a.Client.Namespace(), "No VMs found. Create one with: %s NAME -image debian-13", problem.Command("berth vm create")),
		Columns: []ui.Column{{Title: "NAME", Shrink: 16}, cli.NamespaceColumn, {Title: "STATE"}, {Title: "SIZE", Drop: 2}, {Title: "ADDRESS", Shrink: 15},
			{Title: "PUBLIC", Drop: 1}, {Title: "HOST", Drop: 3}, {Title: "BACKUP", Drop: 4}, {Title: "REASON", Drop: 5, Shrink: 20}},
		Row: func(vm *berthv1.VMInfo) []any {
			return []any{vm.GetName(), a.NamespaceCell(vm.GetNamespace()), ui.Status(vm.GetState()), cmp.Or(vm.GetSize(), formatVMSize(vm.GetCpus(), vm.GetMemoryMib(), vm.GetGpus())),
				cmp.Or(cmp.Or(vm.GetAddresses()...), "-"), vm.GetPublicAddress(), vm.GetHost(), backupAge(vm), vm.GetReason()}
		},
	}.Print(a, vms)
}

func formatVMSize(cpus uint32, memoryMiB uint64, gpus uint32) string {
	text := ui.Count(cpus, "vCPU") + ", " + ui.MiB(memoryMiB)
	if gpus > 0 {
		text += ", " + ui.Count(gpus, "GPU")
	}
	return text
}

func backupAge(vm *berthv1.VMInfo) string {
	switch {
	case vm.GetBackupError() != "" && vm.GetBackupTime() != nil:
		return ui.Ago(vm.GetBackupTime()) + ", then failed"
	case vm.GetBackupError() != "":
		return "failed"
	case vm.GetBackupTime() != nil:
		return ui.Ago(vm.GetBackupTime())
	case vm.GetBackup().GetSchedule() != "":
		return "none yet"
	}
	return ""
}

func vmStatus(a *cli.App) *cobra.Command {
	cmd := vmLeaf(a, "status VM", "Show a VM's state, disks, networks and recent events", "For a VM without a host, also shows why none can take it.",
		func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, _ []string) error {
			return a.Show(vm, func() { printVM(ctx, a, c, vm) })
		})
	return a.WithOutput(cmd)
}

func printVM(ctx context.Context, a *cli.App, c *client.Client, vm *berthv1.VMInfo) {
	a.Printf("%s  %s\n", a.Paint(ui.Bold, vm.GetName()), a.Status(vm.GetState()))
	field := a.Fields(10)
	field("Reason", vm.GetReason())
	field("Restore", storage.RestoreDetails(vm.GetRestore(), vm.GetReason())...)
	field("Size", strings.TrimPrefix(vm.GetSize()+": "+formatVMSize(vm.GetCpus(), vm.GetMemoryMib(), vm.GetGpus()), ": "))
	field("Memory", formatOvercommit(vm))
	field("Image", vm.GetImage())
	field("ISO", vm.GetIso())
	if o := vm.GetOrigin(); o != nil {
		field("Origin", o.GetLocation()+" ("+o.GetFormat()+")")
	}
	printHardware(field, vm, vmSpec(ctx, c, vm))
	field("Host", vm.GetHost())
	field("Addresses", vm.GetAddresses()...)
	field("Public", vm.GetPublicAddress())
	if vm.GetKind() == vmkind.VM.Name && vm.GetPublicAddress() != "" {
		r, _ := c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: vm.GetKind(), Namespace: vm.GetNamespace(), Name: vm.GetName()}) // the line is optional
		field("Warning", resource.Details(r, &berthv1.VMStatus{}).GetNote())
	}
	field("User", vm.GetUser())
	field("Owner", vm.GetOwner())
	if vm.GetKind() == "job" {
		field("Job", vm.GetJob())
	}
	if vm.GetStartTime() != nil {
		field("Started", ui.Ago(vm.GetStartTime()))
	}
	if vm.GetProtected() {
		field("Protected", "yes")
	}
	field("Backup", strings.TrimSuffix(backupAge(vm)+": "+vm.GetBackupError(), ": "))
	field("Schedule", storage.FormatBackupSchedule(vm.GetBackup(), vm.GetBackupOrigin()))
	if vm.GetState() == berthv1.VMWaiting {
		explainBlocked(ctx, a, c, vm.GetNamespace(), vm.GetJob(), vm.GetGroup(), 0, false)
	}
	diskTable.Section(a, vm.GetDisks())
	nicTable.Section(a, vm.GetNetworks())
	const shownEvents = 5
	events := vmTask(ctx, c, vm).GetEvents()
	cli.Table[*berthv1.TaskEvent]{
		Columns: []ui.Column{{Title: "TIME"}, {Title: "EVENT"}, {Title: "DETAILS", Drop: 1, Shrink: 20}},
		Row: func(e *berthv1.TaskEvent) []any {
			return []any{ui.Ago(e.GetTime()), e.GetType(), e.GetMessage()}
		},
	}.Section(a, events[max(0, len(events)-shownEvents):])
}

var diskTable = cli.Table[*berthv1.VMDiskInfo]{
	Empty:   "The VM has no disks.",
	Columns: []ui.Column{{Title: "DISK"}, {Title: "SIZE", Right: true}, {Title: "STORAGE"}, {Title: "VOLUME", Drop: 2}, {Title: "BUS", Drop: 3}, {Title: "NOTES", Drop: 1}},
	Row: func(d *berthv1.VMDiskInfo) []any {
		size, notes := "-", []string{}
		if d.GetSizeMib() > 0 {
			size = ui.MiB(d.GetSizeMib())
		}
		if d.GetAttached() {
			notes = append(notes, "attached")
		}
		if d.GetReadOnly() {
			notes = append(notes, "read-only")
		}
		storage := cmp.Or(d.GetPool(), d.GetStorage(), "host")
		if d.GetVolume() != "" && d.GetPool() == "" { // not created yet
			storage = "-"
		}
		return []any{d.GetName(), size, storage, d.GetVolume(), d.GetBus(), strings.Join(notes, ", ")}
	},
}

var nicTable = cli.Table[*berthv1.VMNetworkInfo]{
	Empty:   "The VM is on no tenant network.",
	Columns: []ui.Column{{Title: "NETWORK"}, {Title: "ADDRESSES"}, {Title: "MAC", Drop: 2}, {Title: "SECURITY GROUPS", Drop: 1}},
	Row: func(n *berthv1.VMNetworkInfo) []any {
		return []any{n.GetName(), strings.Join(n.GetAddresses(), ", "), n.GetMac(), strings.Join(n.GetSecurityGroups(), ", ")}
	},
}

var sizeTable = cli.Table[*berthv1.NamedVMSize]{
	Columns: []ui.Column{{Title: "SIZE"}, {Title: "RESOURCES"}, {Title: "GPU MODEL", Drop: 2}, {Title: "DESCRIPTION", Drop: 1, Shrink: 12}},
	Row: func(named *berthv1.NamedVMSize) []any {
		s := named.GetSize()
		return []any{named.GetName(), formatVMSize(s.GetCpus(), s.GetMemoryMib(), s.GetGpus()), s.GetGpuModel(), s.GetDescription()}
	},
}

func vmSizes(a *cli.App) *cobra.Command {
	list := cli.List(a, "list", "List the sizes that VMs can have", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.NamedVMSize, error) {
		r, err := c.VMs.ListVMSizes(ctx, &berthv1.ListVMSizesRequest{})
		return r.GetSizes(), err
	}, sizeTable.Printer(a))
	return a.Group("size", "Show named VM sizes", "An operator adds or redefines a size with a vm_size resource.", list)
}

// PrintSizes prints a table of vm_size resources.
func PrintSizes(a *cli.App, resources []*berthv1.Resource) {
	var sizes []*berthv1.NamedVMSize
	for _, r := range resources {
		sizes = append(sizes, &berthv1.NamedVMSize{Name: r.GetName(), Size: vmkind.VMSize.Spec(r)})
	}
	sizeTable.Print(a, sizes)
}
