package command

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) nodeTopology() *cobra.Command {
	var o output
	var long bool
	cmd := a.leaf("topology NODE", "Show a node's cells and devices, and who holds what of them",
		"A cell is a NUMA node: CPUs with the memory and the devices that are near to them. What is\nfree is what the next placement can have. Of the CPUs, █ are somebody's alone, ▒ granted as\nshared ones, ░ free.",
		func(ctx context.Context, args []string) error {
			c, err := a.api()
			if err != nil {
				return err
			}
			usage, err := c.Nodes.GetNodeUsage(ctx, &berthv1.GetNodeRequest{NodeId: args[0]})
			if err != nil {
				return err
			}
			return a.show(&o, usage, func() error { return a.printTopology(usage, long) })
		})
	registerLong(cmd, &long)
	o.register(cmd)
	cmd.ValidArgsFunction = a.completeNodes
	return cmd
}

func (a *app) printTopology(u *berthv1.NodeUsage, long bool) error {
	a.printNodeLine(u.GetNode())
	if i := slices.IndexFunc(u.GetAllocs(), func(x *berthv1.Alloc) bool { return x.GetAssignment().GetWholeNode() }); i >= 0 {
		a.printf("%s has the whole node: nothing else is placed on it.\n", allocWord(u.GetAllocs()[i]))
	}
	a.printf("\n")
	if err := a.printCells(u); err != nil {
		return err
	}
	if err := a.printDevices(u); err != nil {
		return err
	}
	return a.printHolders(u, long)
}

func allocWord(x *berthv1.Alloc) string { return x.GetJob() + "/" + instanceWord(x) }

func (a *app) printCells(u *berthv1.NodeUsage) error {
	t := newTable(column{title: "CELL", right: true}, column{title: "CPUS", shrink: 8, drop: 3}, column{title: "USE", drop: 2}, column{title: "FREE CPUS", right: true},
		column{title: "FREE MEMORY", right: true}, column{title: "FREE HUGEPAGES", drop: 1})
	for _, c := range u.GetNode().GetHardware().GetCells() {
		free := &berthv1.CellFree{} // nothing, where the answer does not have the cell
		if i := slices.IndexFunc(u.GetCells(), func(f *berthv1.CellFree) bool { return f.GetCell() == c.GetId() }); i >= 0 {
			free = u.GetCells()[i]
		}
		cpus := cpusOf(strings.Join(c.GetCores(), ",")).Minus(cpusOf(c.GetReservedCpus()))
		threads := cpus.Count()
		t.add(c.GetId(), or(cpus.String(), "none"), useBar(threads, free),
			fmt.Sprintf("%s of %d", thousandths(free.GetCpuMilli()), threads),
			fmt.Sprintf("%s of %s", mebibytes(free.GetMemoryMib()), mebibytes(c.GetMemoryMib()-c.GetReservedMemoryMib())),
			pagesFree(c.GetHugepages(), free.GetHugepages()))
	}
	return a.table(t)
}

// barWidth is how many characters stand for all CPUs of a cell.
const barWidth = 16

// useBar draws a cell's CPUs: those that somebody has alone, what is granted of the
// others, and what is free.
func useBar(threads int, free *berthv1.CellFree) string {
	all := uint64(threads) * 1000
	if all == 0 {
		return ""
	}
	alone := all - min(all, uint64(cpusOf(free.GetCpus()).Count())*1000)
	used := max(alone, all-min(all, free.GetCpuMilli()))
	part := func(milli uint64) int { return int((milli*barWidth + all - 1) / all) } // a little is seen, too
	return strings.Repeat("█", part(alone)) + strings.Repeat("▒", part(used)-part(alone)) + strings.Repeat("░", barWidth-part(used))
}

// thousandths is a number of CPUs: "2", "1.75".
func thousandths(milli uint64) string { return strconv.FormatFloat(float64(milli)/1000, 'f', -1, 64) }

func pagesFree(all, free []*berthv1.Hugepages) string {
	var words []string
	for _, h := range all {
		left := uint64(0)
		for _, f := range free {
			if f.GetSizeKib() == h.GetSizeKib() {
				left = f.GetCount()
			}
		}
		words = append(words, fmt.Sprintf("%d of %d (%s)", left, h.GetCount(), bytesIn(h.GetSizeKib()<<10)))
	}
	return strings.Join(words, ", ")
}

func (a *app) printDevices(u *berthv1.NodeUsage) error {
	devices := u.GetNode().GetHardware().GetDevices()
	if len(devices) == 0 {
		return nil
	}
	a.printf("\n")
	t := newTable(column{title: "DEVICE", shrink: 12}, column{title: "KIND"}, column{title: "MODEL", shrink: 8, drop: 3}, column{title: "CELL", right: true},
		column{title: "LINKS", shrink: 8, drop: 2}, column{title: "HELD BY", shrink: 12})
	for _, d := range devices {
		t.add(d.GetId(), deviceKind(d), d.GetModel(), knownNumber(d.GetCell()), linksOf(d), deviceHolders(d, u.GetAllocs()))
	}
	return a.table(t)
}

// linksOf describes a device's links ("nvlink to gpu1") and the PF and network of a VF.
func linksOf(d *berthv1.Device) string {
	peers := map[string][]string{}
	for _, l := range d.GetLinks() {
		peers[l.GetType()] = append(peers[l.GetType()], l.GetPeer())
	}
	var words []string
	for _, kind := range sortedKeys(peers) {
		to := peers[kind][0]
		if len(peers[kind]) > 1 {
			to = count(len(peers[kind]), "device")
		}
		words = append(words, kind+" to "+to)
	}
	for _, name := range []string{"network", "pf", "parent"} {
		if value := d.GetAttributes()[name]; value != "" {
			words = append(words, name+" "+value)
		}
	}
	return strings.Join(words, ", ")
}

func deviceHolders(d *berthv1.Device, allocs []*berthv1.Alloc) cell {
	var words []string
	for _, x := range allocs {
		for _, task := range x.GetAssignment().GetTasks() {
			for _, g := range task.GetDevices() {
				switch {
				case g.GetId() != d.GetId():
				case g.GetShareMilli() < 1000:
					words = append(words, fmt.Sprintf("%s (%s)", allocWord(x), thousandths(uint64(g.GetShareMilli()))))
				default:
					words = append(words, allocWord(x))
				}
			}
		}
	}
	switch {
	case !d.GetHealthy():
		return cell{text: strings.Join(append(words, "unhealthy: "+oneLine(d.GetHealthReason())), ", "), style: bad}
	case len(words) == 0:
		return cell{text: "free", style: plain}
	}
	return cell{text: strings.Join(words, ", "), style: plain}
}

// printHolders shows what each task has, cell by cell.
func (a *app) printHolders(u *berthv1.NodeUsage, long bool) error {
	if len(u.GetAllocs()) == 0 {
		a.printf("\nNothing is placed on it.\n")
		return nil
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
		return cmp.Or(cmp.Compare(x.cell.GetCell(), y.cell.GetCell()), cmp.Compare(allocWord(x.alloc), allocWord(y.alloc)))
	})
	a.printf("\n")
	t := newTable(column{title: "CELL", right: true}, column{title: "CPUS", shrink: 8}, column{title: "MEMORY", right: true}, column{title: "HUGEPAGES", drop: 1},
		column{title: "HELD BY", shrink: 12}, column{title: "TASK", shrink: 6, drop: 2}, column{title: "ALLOC", drop: 3})
	for _, p := range parts {
		cpus := p.cell.GetCpus()
		if cpus == "" {
			cpus = thousandths(uint64(p.cell.GetCpuMilli())) + " shared"
		}
		var pages []string
		for _, h := range p.cell.GetHugepages() {
			pages = append(pages, fmt.Sprintf("%d (%s)", h.GetCount(), bytesIn(h.GetSizeKib()<<10)))
		}
		t.add(p.cell.GetCell(), cpus, mebibytes(p.cell.GetMemoryMib()), strings.Join(pages, ", "), allocWord(p.alloc), p.task, idOf(p.alloc.GetId(), long))
	}
	return a.table(t)
}
