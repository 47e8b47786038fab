package explain

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/units"
	"github.com/berthd/berth/scheduler/topology"
)

// maxHeldBy is the maximum number of allocations that a shortfall names.
const maxHeldBy = 3

// Hidden replaces a name in the anonymous text of a mention.
const Hidden = "(hidden)"

// Holder is an allocation on a node.
type Holder struct {
	Alloc    *berthv1.Alloc
	Priority uint32
	Stopping bool
}

// HeldBy describes the allocations that hold the resource of a shortfall: the lowest priority
// first, and then the largest amount. Each line that names an allocation has a mention.
func HeldBy(m *topology.Machine, s *berthv1.Shortfall, holders []Holder) (lines []string, mentions []*berthv1.Mention) {
	type holding struct {
		Holder
		amount uint64
	}
	var found []holding
	for _, h := range holders {
		if n := amountHeld(m, s, h.Alloc.GetAssignment()); n > 0 {
			found = append(found, holding{h, n})
		}
	}
	slices.SortFunc(found, func(a, b holding) int {
		return cmp.Or(cmp.Compare(a.Priority, b.Priority), cmp.Compare(b.amount, a.amount),
			cmp.Compare(a.Alloc.Name(), b.Alloc.Name()), cmp.Compare(a.Alloc.GetId(), b.Alloc.GetId()))
	})
	for _, h := range found[:min(len(found), maxHeldBy)] {
		amount := formatAmount(s.GetResource(), h.amount)
		if h.Stopping {
			amount += " until it exits"
		}
		holds := fmt.Sprintf(" holds %s (priority %d)", amount, h.Priority)
		lines = append(lines, h.Alloc.Name()+holds)
		mentions = append(mentions, &berthv1.Mention{Namespaces: []string{h.Alloc.GetNamespace()}, Anonymous: Hidden + holds})
	}
	if more := len(found) - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("%d more", more))
	}
	return lines, mentions
}

// amountHeld returns how much of a shortfall's resource an assignment holds, in that resource's unit.
func amountHeld(m *topology.Machine, s *berthv1.Shortfall, a *berthv1.Assignment) (n uint64) {
	if s.GetResource() == topology.Disk {
		return a.GetDiskMib()
	}
	if slices.ContainsFunc(a.GetVolumes(), func(v *berthv1.VolumeGrant) bool {
		return v.GetAccess() != berthv1.AccessReadOnly && v.Describe()+volumeInUse == s.GetText()
	}) || len(a.GetAttachments()) == 0 && slices.ContainsFunc(a.GetPorts(), func(p *berthv1.PortGrant) bool {
		return s.GetPort() != nil && s.GetPort().Range().Conflicts(p.Range())
	}) {
		return 1
	}
	for _, t := range a.GetTasks() {
		for _, c := range t.GetCells() {
			if s.GetCell() == topology.NodeWide || s.GetCell() == int32(c.GetCell()) {
				n += amountInCell(m, s.GetResource(), c)
			}
		}
		for _, d := range t.GetDevices() {
			i := m.DeviceIndex(d.GetId())
			if d.GetKind() != s.GetResource() || i < 0 {
				continue
			}
			if cell := m.Devices[i].Cell; s.GetCell() == topology.NodeWide || cell >= 0 && int32(m.Cells[cell].ID) == s.GetCell() {
				n++
			}
		}
	}
	return n
}

func amountInCell(m *topology.Machine, resource string, c *berthv1.CellGrant) (n uint64) {
	cpus, err := topology.ParseCPUSet(c.GetCpus())
	if err != nil {
		return 0
	}
	switch i := m.CellIndex(c.GetCell()); resource {
	case topology.CPU:
		return uint64(c.GetCpuMilli()) + 1000*uint64(cpus.Count())
	case topology.Memory:
		return c.GetMemoryMib()
	case topology.Cores:
		for k := 0; i >= 0 && k < len(m.Cells[i].Cores); k++ {
			if m.Cells[i].Cores[k].Threads.Overlaps(cpus) {
				n++
			}
		}
		// Shared CPU also prevents cores from being granted exclusively.
		return n + uint64(c.GetCpuMilli())/1000
	case topology.HugePages:
		for _, h := range c.GetHugepages() {
			n += h.GetCount()
		}
	}
	return n
}

// formatAmount returns "2 cores", "4 GiB" or "1 gpu".
func formatAmount(resource string, n uint64) string {
	switch resource {
	case topology.CPU:
		return units.CPU(n)
	case topology.Memory, topology.Disk:
		return bytesize.FormatExact(n)
	case topology.Cores:
		return units.Count(n, "core")
	case topology.HugePages:
		return units.Count(n, "hugepage")
	case topology.Port, topology.Volume:
		return "the " + resource
	}
	return fmt.Sprintf("%d %s", n, resource)
}
