package node

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PrintInventory prints a host's hardware. all includes bridges and chipset functions.
func PrintInventory(core *cli.App, hw *berthv1.Hardware, all bool) error {
	a := &app{core}
	cores, threads, memory := hardwareSums(hw)
	a.Printf("%s, %s, %s, %s, %s\n", ui.Count(hw.GetSockets(), "socket"), ui.Count(len(hw.GetCells()), "cell"),
		ui.Count(cores, "core"), ui.Count(threads, "thread"), ui.MiB(memory))
	a.printHardwareNotes(hw)
	a.Printf("\n")
	t := ui.NewTable(ui.Column{Title: "CELL", Right: true}, ui.Column{Title: "SOCKET", Right: true}, ui.Column{Title: "CPUS", Shrink: 8},
		ui.Column{Title: "MEMORY", Right: true}, ui.Column{Title: "HUGEPAGES", Drop: 2}, ui.Column{Title: "DISTANCES", Shrink: 9, Drop: 1})
	for _, c := range hw.GetCells() {
		var pages []string
		for _, h := range c.GetHugepages() {
			pages = append(pages, fmt.Sprintf("%d (%s)", h.GetCount(), bytesize.Format(h.GetSizeKib()<<10)))
		}
		t.Add(c.GetId(), c.GetSocket(), cmp.Or(cpusOf(strings.Join(c.GetCores(), ",")).String(), "none"), ui.MiB(c.GetMemoryMib()),
			cmp.Or(strings.Join(pages, ", "), "-"), strings.Trim(fmt.Sprint(c.GetDistances()), "[]"))
	}
	if err := a.Table(t); err != nil {
		return err
	}
	if err := a.printPCI(hw.GetPci(), all); err != nil {
		return err
	}
	a.Printf("\n")
	return a.printDeviceList(hw.GetDevices())
}

// printHardwareNotes prints the simulation notice and discovery warnings.
func (a *app) printHardwareNotes(hw *berthv1.Hardware) {
	if hw.GetSimulated() != "" {
		a.Printf("%s (profile %s): these CPUs and devices do not exist.\n", a.Paint(ui.Warn, "Simulated hardware"), hw.GetSimulated())
	}
	for _, warning := range hw.GetWarnings() {
		a.Printf("%s: %s\n", a.Paint(ui.Warn, "warning"), ui.OneLine(warning))
	}
}

// pciClass returns the name of a function's class, or "" for a class that is listed only with
// -all.
func pciClass(f *berthv1.PciFunction) string {
	names := map[string]string{"01": "storage", "02": "network", "03": "display", "0b": "processor", "12": "accelerator"}
	return names[fmt.Sprintf("%.2s", f.GetClass())]
}

func (a *app) printPCI(functions []*berthv1.PciFunction, all bool) error {
	functions = slices.DeleteFunc(slices.Clone(functions), func(f *berthv1.PciFunction) bool { return !all && pciClass(f) == "" })
	if len(functions) == 0 {
		return nil
	}
	t := ui.NewTable(ui.Column{Title: "PCI"}, ui.Column{Title: "CLASS"}, ui.Column{Title: "MODEL", Shrink: 12}, ui.Column{Title: "CELL", Right: true}, ui.Column{Title: "ROOT", Drop: 3},
		ui.Column{Title: "SWITCH", Drop: 4}, ui.Column{Title: "IOMMU", Right: true, Drop: 2}, ui.Column{Title: "DRIVER", Drop: 1}, ui.Column{Title: "NOTES", Shrink: 12})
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
		t.Add(f.GetAddress(), cmp.Or(pciClass(f), f.GetClass()), strings.TrimPrefix(f.GetVendor()+" "+f.GetModel(), f.GetVendorId()+" "), formatOptional(f.GetCell()),
			cmp.Or(f.GetRoot(), "-"), cmp.Or(f.GetSwitch(), "-"), formatOptional(f.GetIommuGroup()), cmp.Or(f.GetDriver(), "-"), strings.Join(notes, ", "))
	}
	a.Printf("\n")
	return a.Table(t)
}

// formatOptional formats a number for which -1 means unknown.
func formatOptional(n int32) string {
	if n < 0 {
		return "-"
	}
	return strconv.Itoa(int(n))
}
