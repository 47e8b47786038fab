package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) nodeTopology() *cobra.Command {
	var long bool
	var cmd *cobra.Command
	req := &berthv1.GetTopologyRequest{}
	cmd = a.Remote("topology [NODE]", "Show the network with its free GPUs and jobs, or a node's NUMA cells and devices",
		"Without NODE, draws the nodes below their zones, spines, switches and NVLink domains. Above 200 nodes, each of the smallest domains is one line. "+
			"A project's members see the node pools that it may use. Without -namespace, the tree has the jobs of every namespace that you may read.\n\n"+
			"With NODE, shows its cells and devices, and their allocations. A cell is a NUMA node: a set of CPUs with their local memory and devices. "+
			"Resources shown as free are available to new allocations. In the CPU bar, █ is exclusive, ▒ is shared and ░ is free.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if len(args) == 0 {
				if !cmd.Flags().Changed("namespace") {
					req.Namespace = "*"
				}
				return a.showNetwork(ctx, c, req, long)
			}
			if req.GetNodePool() != "" {
				return cli.UsageError(cmd, "specify either NODE or -pool")
			}
			usage, err := c.Nodes.GetNodeUsage(ctx, &berthv1.GetNodeRequest{NodeId: args[0]})
			if err != nil {
				return err
			}
			return a.Show(usage, func() { a.printTopology(usage, long) })
		})
	cmd.Flags().BoolVarP(&long, "long", "l", false, "list every node and job; with NODE, show full IDs")
	cmd.Flags().StringVar(&req.NodePool, "pool", "", "draw only the nodes of this node `pool`")
	cmd.Example = "  berth node topology\n  berth node topology -pool gpu -json\n  berth node topology gpu1"
	cmd.ValidArgsFunction = a.CompleteNodes
	return a.WithOutput(cmd)
}

func (a *app) showNetwork(ctx context.Context, c *client.Client, req *berthv1.GetTopologyRequest, long bool) error {
	network, err := c.Nodes.GetTopology(ctx, req)
	if err != nil {
		return err
	}
	return a.Show(network, func() {
		if len(network.GetNodes()) == 0 {
			a.Printf("No nodes match, or none are visible to you.\n")
			return
		}
		a.Printf("%s\n", strings.Join(drawNetwork(network.GetNodes(), long), "\n"))
	})
}

func (a *app) printTopology(u *berthv1.NodeUsage, long bool) {
	a.printNodeLine(u.GetNode())
	if i := slices.IndexFunc(u.GetAllocs(), func(x *berthv1.Alloc) bool { return x.GetAssignment().GetWholeNode() }); i >= 0 {
		a.Printf("%s holds the whole node.\n", allocName(u.GetAllocs()[i]))
	}
	a.Printf("\n")
	a.printCells(u)
	a.printDevices(u)
	a.printHolders(u, long)
}

func allocName(x *berthv1.Alloc) string { return x.GetJob() + "/" + cli.InstanceName(x) }

func (a *app) printCells(u *berthv1.NodeUsage) {
	cli.Table[*berthv1.Cell]{
		Columns: []ui.Column{{Title: "CELL", Right: true}, {Title: "CPUS", Shrink: 8, Drop: 3}, {Title: "USE", Drop: 2}, {Title: "FREE CPUS", Right: true},
			{Title: "FREE MEMORY", Right: true}, {Title: "FREE HUGEPAGES", Drop: 1}},
		Row: func(c *berthv1.Cell) []any {
			free := &berthv1.CellFree{} // zero if the response omits the cell
			if i := slices.IndexFunc(u.GetCells(), func(f *berthv1.CellFree) bool { return f.GetCell() == c.GetId() }); i >= 0 {
				free = u.GetCells()[i]
			}
			cpus := cpusOf(strings.Join(c.GetCores(), ",")).Minus(cpusOf(c.GetReservedCpus()))
			threads := cpus.Count()
			return []any{c.GetId(), cmp.Or(cpus.String(), "none"), useBar(threads, free),
				fmt.Sprintf("%s of %d", ui.Milli(free.GetCpuMilli()), threads),
				fmt.Sprintf("%s of %s", ui.MiB(free.GetMemoryMib()), ui.MiB(c.GetMemoryMib()-c.GetReservedMemoryMib())),
				formatFreePages(c.GetHugepages(), free.GetHugepages())}
		},
	}.Print(a.App, u.GetNode().GetHardware().GetCells())
}

// barWidth is the width of a cell's CPU bar in characters.
const barWidth = 16

// useBar draws a cell's exclusive, shared and free CPUs.
func useBar(threads int, free *berthv1.CellFree) string {
	total := uint64(threads) * 1000
	if total == 0 {
		return ""
	}
	exclusive := total - min(total, uint64(cpusOf(free.GetCpus()).Count())*1000)
	used := max(exclusive, total-min(total, free.GetCpuMilli()))
	width := func(milli uint64) int { return int((milli*barWidth + total - 1) / total) } // round up to keep small grants visible
	return strings.Repeat("█", width(exclusive)) + strings.Repeat("▒", width(used)-width(exclusive)) + strings.Repeat("░", barWidth-width(used))
}

func formatFreePages(all, free []*berthv1.Hugepages) string {
	var parts []string
	for _, h := range all {
		freeCount := uint64(0)
		for _, f := range free {
			if f.GetSizeKib() == h.GetSizeKib() {
				freeCount = f.GetCount()
			}
		}
		parts = append(parts, fmt.Sprintf("%d of %d (%s)", freeCount, h.GetCount(), bytesize.Format(h.GetSizeKib()<<10)))
	}
	return strings.Join(parts, ", ")
}

func (a *app) printDevices(u *berthv1.NodeUsage) {
	devices := u.GetNode().GetHardware().GetDevices()
	cli.Table[*berthv1.Device]{
		Columns: []ui.Column{{Title: "DEVICE", Shrink: 12}, {Title: "KIND"}, {Title: "MODEL", Shrink: 8, Drop: 3}, {Title: "CELL", Right: true},
			{Title: "LINKS", Shrink: 8, Drop: 2}, {Title: "HELD BY", Shrink: 12}},
		Row: func(d *berthv1.Device) []any {
			return []any{d.GetId(), deviceKind(d), d.GetModel(), formatOptional(d.GetCell()), formatLinks(d), deviceHolders(d, u.GetAllocs())}
		},
	}.Section(a.App, devices)
}

// formatLinks describes a device's links ("nvlink to gpu1") and the PF and network of a VF.
func formatLinks(d *berthv1.Device) string {
	peers := map[string][]string{}
	for _, l := range d.GetLinks() {
		peers[l.GetType()] = append(peers[l.GetType()], l.GetPeer())
	}
	var parts []string
	for _, kind := range cli.SortedKeys(peers) {
		to := peers[kind][0]
		if len(peers[kind]) > 1 {
			to = ui.Count(len(peers[kind]), "device")
		}
		parts = append(parts, kind+" to "+to)
	}
	for _, name := range []string{"network", "pf", "parent"} {
		if value := d.GetAttributes()[name]; value != "" {
			parts = append(parts, name+" "+value)
		}
	}
	return strings.Join(parts, ", ")
}

func deviceHolders(d *berthv1.Device, allocs []*berthv1.Alloc) ui.Cell {
	var parts []string
	for _, x := range allocs {
		for _, task := range x.GetAssignment().GetTasks() {
			for _, g := range task.GetDevices() {
				switch {
				case g.GetId() != d.GetId():
				case g.GetShareMilli() < 1000:
					parts = append(parts, fmt.Sprintf("%s (%s)", allocName(x), ui.Milli(uint64(g.GetShareMilli()))))
				default:
					parts = append(parts, allocName(x))
				}
			}
		}
	}
	switch {
	case !d.GetHealthy():
		return ui.Cell{Text: strings.Join(append(parts, "unhealthy: "+ui.OneLine(d.GetHealthReason())), ", "), Style: ui.Bad}
	case len(parts) == 0:
		return ui.Cell{Text: "free", Style: ui.Plain}
	}
	return ui.Cell{Text: strings.Join(parts, ", "), Style: ui.Plain}
}

// printHolders prints each task's grants by cell.
func (a *app) printHolders(u *berthv1.NodeUsage, long bool) {
	if len(u.GetAllocs()) == 0 {
		a.Printf("\nNo allocations on this node are visible to you.\n")
		return
	}
	type part struct {
		alloc *berthv1.Alloc
		task  string
		cell  *berthv1.CellGrant
	}
	var parts []part
	for _, x := range u.GetAllocs() {
		for _, task := range x.GetAssignment().GetTasks() {
			for _, c := range task.GetCells() {
				parts = append(parts, part{x, task.GetTask(), c})
			}
		}
	}
	slices.SortStableFunc(parts, func(x, y part) int {
		return cmp.Or(cmp.Compare(x.cell.GetCell(), y.cell.GetCell()), cmp.Compare(allocName(x.alloc), allocName(y.alloc)))
	})
	a.Printf("\n")
	cli.Table[part]{
		Columns: []ui.Column{{Title: "CELL", Right: true}, {Title: "CPUS", Shrink: 8}, {Title: "MEMORY", Right: true}, {Title: "HUGEPAGES", Drop: 1},
			{Title: "HELD BY", Shrink: 12}, {Title: "TASK", Shrink: 6, Drop: 2}, {Title: "ALLOC", Drop: 3}},
		Row: func(p part) []any {
			cpus := p.cell.GetCpus()
			if cpus == "" {
				cpus = ui.Milli(uint64(p.cell.GetCpuMilli())) + " shared"
			}
			var pages []string
			for _, h := range p.cell.GetHugepages() {
				pages = append(pages, fmt.Sprintf("%d (%s)", h.GetCount(), bytesize.Format(h.GetSizeKib()<<10)))
			}
			return []any{p.cell.GetCell(), cpus, ui.MiB(p.cell.GetMemoryMib()), strings.Join(pages, ", "), allocName(p.alloc), p.task, cli.FormatID(p.alloc.GetId(), long)}
		},
	}.Print(a.App, parts)
}
