package command

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/command/config"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// agentDevices converts a checked configuration.
func agentDevices(c config.Devices, fakeProfile string) *agent.Devices {
	d := &agent.Devices{
		Include: c.Include, Exclude: c.Exclude, KubeletPluginDir: c.KubeletPluginDir, NVIDIADriverRoot: c.NVIDIADriverRoot,
		FatalXids: c.FatalXids, MetricsAddress: c.MetricsAddress, FakeProfile: fakeProfile,
	}
	for _, pf := range c.SRIOV {
		first, _ := netip.ParsePrefix(pf.FirstAddress)
		d.SRIOV = append(d.SRIOV, agent.SRIOV{
			Name: pf.Name, VFs: pf.VFs, Network: pf.Network, VLAN: pf.VLAN, RateMbit: pf.RateMbit, MTU: pf.MTU,
			Trust: pf.Trust, DisableSpoofCheck: pf.DisableSpoofCheck, FirstAddress: first,
		})
	}
	return d
}

func (a *app) nodeInventory() *cobra.Command {
	var o output
	var root string
	var files []string
	var all bool
	cmd := a.leaf("inventory", "Show the hardware of this host, without a cluster",
		"Prints the NUMA cells, the PCI functions, and the devices that an agent would offer.\nIt changes nothing. The JSON output is the Hardware message.",
		func(ctx context.Context, _ []string) error {
			cfg := config.Default()
			root = filepath.Clean(root)
			if root == "/" || len(files) > 0 { // this host's configuration does not apply to a snapshot
				var err error
				if cfg, err = (&daemonFlags{config: files}).load(a.Getenv); err != nil {
					return err
				}
			}
			hw, err := agent.ReadHardware(ctx, root, *agentDevices(cfg.Agent.Devices, ""))
			if err != nil {
				return err
			}
			return a.show(&o, hw, func() error { return a.printInventory(hw, all) })
		})
	cmd.Flags().StringVar(&root, "root", "/", "read the snapshot of sys and proc in this `directory`")
	cmd.Flags().StringArrayVar(&files, "config", nil, "agent configuration `file` or directory (default "+config.DefaultDir+" without -root)")
	cmd.Flags().BoolVar(&all, "all", false, "also list bridges and chipset functions")
	o.register(cmd)
	return cmd
}

func (a *app) printInventory(hw *berthv1.Hardware, all bool) error {
	cores, threads, memory := hardwareSums(hw)
	a.printf("%s, %s, %s, %s, %s\n", count(hw.GetSockets(), "socket"), count(len(hw.GetCells()), "cell"),
		count(cores, "core"), count(threads, "thread"), mebibytes(memory))
	a.printHardwareNotes(hw)
	a.printf("\n")
	t := newTable(column{title: "CELL", right: true}, column{title: "SOCKET", right: true}, column{title: "CPUS", shrink: 8},
		column{title: "MEMORY", right: true}, column{title: "HUGEPAGES", drop: 2}, column{title: "DISTANCES", shrink: 9, drop: 1})
	for _, c := range hw.GetCells() {
		var pages []string
		for _, h := range c.GetHugepages() {
			pages = append(pages, fmt.Sprintf("%d (%s)", h.GetCount(), bytesIn(h.GetSizeKib()<<10)))
		}
		t.add(c.GetId(), c.GetSocket(), or(cpusOf(strings.Join(c.GetCores(), ",")).String(), "none"), mebibytes(c.GetMemoryMib()),
			or(strings.Join(pages, ", "), "-"), strings.Trim(fmt.Sprint(c.GetDistances()), "[]"))
	}
	if err := a.table(t); err != nil {
		return err
	}
	if err := a.printPCI(hw.GetPci(), all); err != nil {
		return err
	}
	a.printf("\n")
	return a.printDeviceList(hw.GetDevices())
}

// printHardwareNotes prints the simulation notice and discovery warnings.
func (a *app) printHardwareNotes(hw *berthv1.Hardware) {
	if hw.GetSimulated() != "" {
		a.printf("%s (profile %s): these CPUs and devices do not exist.\n", a.paint(warn, "Simulated hardware"), hw.GetSimulated())
	}
	for _, warning := range hw.GetWarnings() {
		a.printf("%s: %s\n", a.paint(warn, "warning"), oneLine(warning))
	}
}

// pciClass names the classes that are listed without -all.
func pciClass(f *berthv1.PciFunction) string {
	names := map[string]string{"01": "storage", "02": "network", "03": "display", "0b": "processor", "12": "accelerator"}
	return names[fmt.Sprintf("%.2s", f.GetClass())]
}

func (a *app) printPCI(functions []*berthv1.PciFunction, all bool) error {
	functions = slices.DeleteFunc(slices.Clone(functions), func(f *berthv1.PciFunction) bool { return !all && pciClass(f) == "" })
	if len(functions) == 0 {
		return nil
	}
	t := newTable(column{title: "PCI"}, column{title: "CLASS"}, column{title: "MODEL", shrink: 12}, column{title: "CELL", right: true}, column{title: "ROOT", drop: 3},
		column{title: "SWITCH", drop: 4}, column{title: "IOMMU", right: true, drop: 2}, column{title: "DRIVER", drop: 1}, column{title: "NOTES", shrink: 12})
	for _, f := range functions {
		notes := slices.Concat(f.GetInterfaces(), f.GetRdmaDevices())
		if f.GetVfTotal() > 0 {
			notes = append(notes, fmt.Sprintf("%d of %d VFs", len(f.GetVfs()), f.GetVfTotal()))
		}
		if f.GetPf() != "" {
			notes = append(notes, "VF of "+f.GetPf())
		}
		if f.GetProtected() != "" {
			notes = append(notes, "protected: "+f.GetProtected())
		}
		t.add(f.GetAddress(), or(pciClass(f), f.GetClass()), strings.TrimPrefix(f.GetVendor()+" "+f.GetModel(), f.GetVendorId()+" "), knownNumber(f.GetCell()),
			or(f.GetRoot(), "-"), or(f.GetSwitch(), "-"), knownNumber(f.GetIommuGroup()), or(f.GetDriver(), "-"), strings.Join(notes, ", "))
	}
	a.printf("\n")
	return a.table(t)
}

// knownNumber formats a number for which -1 means unknown.
func knownNumber(n int32) string {
	if n < 0 {
		return "-"
	}
	return strconv.Itoa(int(n))
}
