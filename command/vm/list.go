package vm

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
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func vmList(a *cli.App) *cobra.Command {
	q := &berthv1.ListVMsRequest{}
	cmd := cli.List(a, "list", "List VMs", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.VMInfo, error) {
		return client.All(ctx, c.VMs.ListVMs, q, (*berthv1.ListVMsResponse).GetVms)
	}, func(vms []*berthv1.VMInfo) error {
		if len(vms) == 0 && q.GetFilter()+q.GetSearch() != "" {
			a.Printf("No VMs match.\n")
			return nil
		} else if len(vms) == 0 {
			a.Suggestf(a.Client.Namespace(), "No VMs found. Create one with: %s NAME -image debian-13\n", problem.Command("berth vm create"))
			return nil
		}
		t := ui.NewTable(ui.Column{Title: "NAME", Shrink: 16}, cli.NamespaceColumn, ui.Column{Title: "STATE"}, ui.Column{Title: "SIZE", Drop: 2}, ui.Column{Title: "ADDRESS", Shrink: 15},
			ui.Column{Title: "PUBLIC", Drop: 1}, ui.Column{Title: "HOST", Drop: 3}, ui.Column{Title: "BACKUP", Drop: 4}, ui.Column{Title: "REASON", Drop: 5, Shrink: 20})
		for _, vm := range vms {
			t.Add(vm.GetName(), a.NamespaceCell(vm.GetNamespace()), ui.Status(vm.GetState()), cmp.Or(vm.GetSize(), formatVMSize(vm.GetCpus(), vm.GetMemoryMib(), vm.GetGpus())),
				cmp.Or(cmp.Or(vm.GetAddresses()...), "-"), vm.GetPublicAddress(), vm.GetHost(), backupAge(vm), ui.OneLine(vm.GetReason()))
		}
		return a.Table(t)
	})
	cli.RegisterFilter(cmd, &q.Filter, `state == "running"`)
	cmd.Flags().StringVar(&q.Search, "search", "", "list only VMs with this `text` in their name, host, owner or addresses")
	return cmd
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
		return ui.Ago(vm.GetBackupTime(), time.Now()) + ", then failed"
	case vm.GetBackupError() != "":
		return "failed"
	case vm.GetBackupTime() != nil:
		return ui.Ago(vm.GetBackupTime(), time.Now())
	case vm.GetBackup().GetSchedule() != "":
		return "none yet"
	}
	return ""
}

func vmStatus(a *cli.App) *cobra.Command {
	cmd := vmLeaf(a, "status VM", "Show a VM's state, disks, networks and recent events", "For a VM without a host, also shows why none can take it.",
		func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, _ []string) error {
			return a.Show(vm, func() error { return printVM(ctx, a, c, vm) })
		})
	return a.WithOutput(cmd)
}

func printVM(ctx context.Context, a *cli.App, c *client.Client, vm *berthv1.VMInfo) error {
	a.Printf("%s  %s\n", a.Paint(ui.Bold, vm.GetName()), a.Status(vm.GetState()))
	field := func(name string, values ...string) {
		if text := strings.Join(values, ", "); text != "" {
			a.Printf("%-10s %s\n", name, ui.OneLine(text))
		}
	}
	field("Reason", vm.GetReason())
	field("Size", strings.TrimPrefix(vm.GetSize()+": "+formatVMSize(vm.GetCpus(), vm.GetMemoryMib(), vm.GetGpus()), ": "))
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
		field("Started", ui.Ago(vm.GetStartTime(), time.Now()))
	}
	if vm.GetProtected() {
		field("Protected", "yes")
	}
	field("Backup", strings.TrimSuffix(backupAge(vm)+": "+vm.GetBackupError(), ": "))
	if b := vm.GetBackup(); b.GetSchedule() != "" {
		field("Schedule", fmt.Sprintf("%s (UTC), to target %s", b.GetSchedule(), cmp.Or(b.GetTarget(), "default")))
	}
	if vm.GetState() == berthv1.VMWaiting {
		explainBlocked(ctx, a, c, vm.GetNamespace(), vm.GetJob(), vm.GetGroup(), 0, false)
	}
	const shownEvents = 5
	events, all := ui.NewTable(ui.Column{Title: "TIME"}, ui.Column{Title: "EVENT"}, ui.Column{Title: "DETAILS", Drop: 1, Shrink: 20}), vmTask(ctx, c, vm).GetEvents()
	for _, e := range all[max(0, len(all)-shownEvents):] {
		events.Add(ui.Ago(e.GetTime(), time.Now()), e.GetType(), ui.OneLine(e.GetMessage()))
	}
	for i, t := range []*ui.Table{vmDiskTable(vm), vmNICTable(vm), events} {
		if []int{len(vm.GetDisks()), len(vm.GetNetworks()), len(all)}[i] == 0 {
			continue
		}
		a.Printf("\n")
		if err := a.Table(t); err != nil {
			return err
		}
	}
	return nil
}

func vmDiskTable(vm *berthv1.VMInfo) *ui.Table {
	t := ui.NewTable(ui.Column{Title: "DISK"}, ui.Column{Title: "SIZE", Right: true}, ui.Column{Title: "STORAGE"}, ui.Column{Title: "VOLUME", Drop: 2}, ui.Column{Title: "BUS", Drop: 3}, ui.Column{Title: "NOTES", Drop: 1})
	for _, d := range vm.GetDisks() {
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
		t.Add(d.GetName(), size, storage, d.GetVolume(), d.GetBus(), strings.Join(notes, ", "))
	}
	return t
}

func vmNICTable(vm *berthv1.VMInfo) *ui.Table {
	t := ui.NewTable(ui.Column{Title: "NETWORK"}, ui.Column{Title: "ADDRESSES"}, ui.Column{Title: "MAC", Drop: 2}, ui.Column{Title: "SECURITY GROUPS", Drop: 1})
	for _, n := range vm.GetNetworks() {
		t.Add(n.GetName(), strings.Join(n.GetAddresses(), ", "), n.GetMac(), strings.Join(n.GetSecurityGroups(), ", "))
	}
	return t
}

func vmSizes(a *cli.App) *cobra.Command {
	list := a.Remote("list", "List the sizes that VMs can have", "", func(ctx context.Context, c *client.Client, _ []string) error {
		r, err := c.VMs.ListVMSizes(ctx, &berthv1.ListVMSizesRequest{})
		if err != nil {
			return err
		}
		return cli.ShowList(a, r.GetSizes(), func() error {
			t := ui.NewTable(ui.Column{Title: "SIZE"}, ui.Column{Title: "RESOURCES"}, ui.Column{Title: "GPU MODEL", Drop: 2}, ui.Column{Title: "DESCRIPTION", Drop: 1, Shrink: 12})
			for _, named := range r.GetSizes() {
				s := named.GetSize()
				t.Add(named.GetName(), formatVMSize(s.GetCpus(), s.GetMemoryMib(), s.GetGpus()), s.GetGpuModel(), ui.OneLine(s.GetDescription()))
			}
			return a.Table(t)
		})
	})
	a.WithOutput(list)
	return a.Group("size", "Show named VM sizes", "An operator adds or redefines a size with a vm_size resource.", list)
}
