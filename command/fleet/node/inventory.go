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
func PrintInventory(core *cli.App, hw *berthv1.Hardware, all bool) {
	a := &app{core}
	cores, threads, memory := hardwareSums(hw)
	a.Printf("%s, %s, %s, %s, %s\n", ui.Count(hw.GetSockets(), "socket"), ui.Count(len(hw.GetCells()), "cell"),
		ui.Count(cores, "core"), ui.Count(threads, "thread"), ui.MiB(memory))
	a.printHardwareNotes(hw)
	a.Printf("\n")
	cli.Table[*berthv1.Cell]{
		Columns: []ui.Column{{Title: "CELL", Right: true}, {Title: "SOCKET", Right: true}, {Title: "CPUS", Shrink: 8},
			{Title: "MEMORY", Right: true}, {Title: "HUGEPAGES", Drop: 2}, {Title: "DISTANCES", Shrink: 9, Drop: 1}},
		Row: func(c *berthv1.Cell) []any {
			var pages []string
			for _, h := range c.GetHugepages() {
				pages = append(pages, fmt.Sprintf("%d (%s)", h.GetCount(), bytesize.Format(h.GetSizeKib()<<10)))
			}
			return []any{c.GetId(), c.GetSocket(), cmp.Or(cpusOf(strings.Join(c.GetCores(), ",")).String(), "none"), ui.MiB(c.GetMemoryMib()),
				cmp.Or(strings.Join(pages, ", "), "-"), strings.Trim(fmt.Sprint(c.GetDistances()), "[]")}
		},
	}.Print(a.App, hw.GetCells())
	a.printPCI(hw.GetPci(), all)
	a.Printf("\n")
	a.printDeviceList(hw.GetDevices())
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

func (a *app) printPCI(functions []*berthv1.PciFunction, all bool) {
	functions = slices.DeleteFunc(slices.Clone(functions), func(f *berthv1.PciFunction) bool { return !all && pciClass(f) == "" })
	cli.Table[*berthv1.PciFunction]{
		Columns: []ui.Column{{Title: "PCI"}, {Title: "CLASS"}, {Title: "MODEL", Shrink: 12}, {Title: "CELL", Right: true}, {Title: "ROOT", Drop: 3},
			{Title: "SWITCH", Drop: 4}, {Title: "IOMMU", Right: true, Drop: 2}, {Title: "DRIVER", Drop: 1}, {Title: "NOTES", Shrink: 12}},
		Row: func(f *berthv1.PciFunction) []any {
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
			return []any{f.GetAddress(), cmp.Or(pciClass(f), f.GetClass()), strings.TrimPrefix(f.GetVendor()+" "+f.GetModel(), f.GetVendorId()+" "), formatOptional(f.GetCell()),
				cmp.Or(f.GetRoot(), "-"), cmp.Or(f.GetSwitch(), "-"), formatOptional(f.GetIommuGroup()), cmp.Or(f.GetDriver(), "-"), strings.Join(notes, ", ")}
		},
	}.Section(a.App, functions)
}

// formatOptional formats a number for which -1 means unknown.
func formatOptional(n int32) string {
	if n < 0 {
		return "-"
	}
	return strconv.Itoa(int(n))
}
