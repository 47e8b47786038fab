package fit

import (
	"math/bits"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/convert"
	"github.com/berthd/berth/scheduler/internal/units"
	"github.com/berthd/berth/scheduler/topology"
)

// Resize returns an assignment for req that keeps the cells of old and as many of its cores and
// devices as possible. u must not include old, and is left unchanged. The error is of kind
// problem.Conflict if the node has too little free capacity.
func Resize(req *Request, u *topology.Usage, n *berthv1.Node, old *berthv1.Assignment) (*berthv1.Assignment, error) {
	r := resizer{req: req, u: u, node: n.GetName(), heldDevices: map[string]bool{}}
	for _, t := range old.GetTasks() {
		for _, d := range t.GetDevices() {
			r.heldDevices[d.GetId()] = true
		}
	}
	to, err := r.assignment(old)
	if err != nil {
		return nil, err
	}
	if len(old.GetAttachments()) > 0 {
		to.Ports = nil // the caller grants the attachments and their ports
	}
	if to, err = req.Verify(u.Machine(), n, to); err != nil {
		return nil, err
	}
	grant, err := convert.Grant(to)
	if err != nil {
		return nil, invalid("assignment", "%w", err)
	}
	if err := u.Add(&grant); err != nil {
		return nil, r.shortage(&grant, err)
	}
	u.Remove(&grant) // Add was only a test
	return to, nil
}

func conflict(format string, args ...any) error {
	return problem.New(problem.Conflict, "assignment", format, args...)
}

// resizer derives a new assignment from an existing one.
type resizer struct {
	req  *Request
	u    *topology.Usage // without the old grant
	node string
	skip topology.CPUSet // exclusive CPUs that the group's tasks hold
	// heldDevices marks the devices that the group's tasks hold.
	heldDevices map[string]bool
}

// taskCell is a task's part of one cell.
type taskCell struct {
	grant *berthv1.CellGrant
	cell  int // index in Machine.Cells
	// units are the task's current whole cores or single threads. kept holds the CPUs of the new
	// grant. have is the number of units in kept, and wanted is the number that the new grant
	// needs.
	units  []topology.CPUSet
	kept   topology.CPUSet
	have   int
	wanted int
}

// assignment returns a copy of old with each task's new amounts. Every task's retained cores are
// recorded before new cores are picked, so that no task takes the cores of another task.
func (r *resizer) assignment(old *berthv1.Assignment) (*berthv1.Assignment, error) {
	to := proto.CloneOf(old)
	if r.req.Stopped {
		return to, nil
	}
	parts := make([][]taskCell, len(r.req.Tasks))
	for i := range r.req.Tasks {
		t := &r.req.Tasks[i]
		at := slices.IndexFunc(to.GetTasks(), func(grant *berthv1.TaskGrant) bool { return grant.GetTask() == t.name })
		if at < 0 || len(to.GetTasks()[at].GetCells()) == 0 {
			return nil, invalid("assignment.tasks", "task %q has no grant on %s", t.name, r.node)
		}
		var err error
		if parts[i], err = r.parts(t, to.GetTasks()[at].GetCells()); err != nil {
			return nil, err
		}
		r.divideAmounts(t, parts[i])
		if to.GetTasks()[at].Devices, err = r.resizeDevices(t, to.GetTasks()[at]); err != nil {
			return nil, err
		}
	}
	for i := range parts {
		for k := range parts[i] {
			if err := r.pick(&r.req.Tasks[i], &parts[i][k]); err != nil {
				return nil, err
			}
		}
	}
	return to, nil
}

// parts returns a task's cell grants with their exclusive CPUs.
func (r *resizer) parts(t *taskNeed, cells []*berthv1.CellGrant) ([]taskCell, error) {
	parts := make([]taskCell, len(cells))
	for k, c := range cells {
		i := r.u.Machine().CellIndex(c.GetCell())
		if i < 0 {
			return nil, invalid("assignment.cells", "%s no longer has NUMA cell %d", r.node, c.GetCell())
		}
		cpus, err := topology.ParseCPUSet(c.GetCpus())
		if err != nil {
			return nil, invalid("assignment.cpus", "%w", err)
		}
		parts[k] = taskCell{grant: c, cell: i, units: unitsOf(&r.u.Machine().Cells[i], cpus, t.Threads > 0)}
	}
	return parts, nil
}

// unitsOf splits exclusive CPUs of a cell into threads or whole cores.
func unitsOf(cell *topology.Cell, cpus topology.CPUSet, threads bool) (units []topology.CPUSet) {
	if threads {
		for cpu := range cpus.All() {
			units = append(units, topology.NewCPUSet(cpu))
		}
		return units
	}
	for k := range cell.Cores {
		if core := &cell.Cores[k]; core.Whole && cpus.ContainsAll(core.Threads) {
			units = append(units, core.Threads)
		}
	}
	return units
}

// divideAmounts divides the task's request over its cells in the current proportions. In each
// cell, the task keeps its lowest-numbered CPUs.
func (r *resizer) divideAmounts(t *taskNeed, parts []taskCell) {
	milli, memory, units := make([]uint64, len(parts)), make([]uint64, len(parts)), make([]uint64, len(parts))
	for k, p := range parts {
		milli[k], memory[k], units[k] = uint64(p.grant.GetCpuMilli()), p.grant.GetMemoryMib(), uint64(len(p.units))
	}
	milli, memory, units = InProportion(t.Milli, milli), InProportion(t.Memory, memory), InProportion(uint64(t.Cores+t.Threads), units)
	for k := range parts {
		p := &parts[k]
		p.grant.CpuMilli, p.grant.MemoryMib, p.wanted = uint32(milli[k]), memory[k], int(units[k])
		for _, unit := range p.units[:min(len(p.units), p.wanted)] {
			p.kept.AddAll(unit)
			p.have++
		}
		r.skip.AddAll(p.kept)
	}
}

// pick adds the exclusive CPUs that a cell grant still needs.
func (r *resizer) pick(t *taskNeed, p *taskCell) error {
	if missing := p.wanted - p.have; missing > 0 && t.Threads > 0 {
		p.have += r.u.PickThreads(p.cell, missing, &p.kept, &r.skip)
	} else if missing > 0 {
		cores, _ := pickCores(r.u, p.cell, missing, !r.u.Machine().Cells[p.cell].Mixed, &p.kept, &r.skip)
		p.have += cores
	}
	if missing := p.wanted - p.have; missing > 0 {
		return conflict("%s needs %s in NUMA cell %d", r.node, units.Count(uint64(missing), "more exclusive core"), p.grant.GetCell())
	}
	p.grant.Cpus = p.kept.String()
	return nil
}

// resizeDevices keeps the task's matching devices and adds the missing ones, preferably from its own
// cells. Verify checks links and proximity afterwards.
func (r *resizer) resizeDevices(t *taskNeed, grant *berthv1.TaskGrant) ([]*berthv1.DeviceGrant, error) {
	m, unmatched := r.u.Machine(), slices.Clone(grant.GetDevices())
	check := verifier{req: r.req, m: m, cells: map[int]*Need{}, taken: map[string]bool{}}
	if check.checkDevices(t, unmatched) == nil {
		return grant.GetDevices(), nil
	}
	var out []*berthv1.DeviceGrant
	for k := range t.Devices {
		d := &t.Devices[k]
		missing := d.Count
		unmatched = slices.DeleteFunc(unmatched, func(g *berthv1.DeviceGrant) bool {
			at := m.DeviceIndex(g.GetId())
			keeps := missing > 0 && at >= 0 && g.GetShareMilli() == d.Share && d.Matches(&m.Devices[at])
			if keeps {
				out, missing = append(out, g), missing-1
			}
			return keeps
		})
		for _, near := range []bool{true, false} {
			for i := range m.Devices {
				dev := &m.Devices[i]
				if missing == 0 || r.heldDevices[dev.ID] || near != r.inCells(grant, dev) || !dev.Healthy || !d.Matches(dev) || !d.Available(dev, r.u.FreeDevice(i)) {
					continue
				}
				r.heldDevices[dev.ID] = true
				out, missing = append(out, &berthv1.DeviceGrant{Kind: dev.Kind, Id: dev.ID, ShareMilli: d.Share, GpuMilli: dev.GPUMilli}), missing-1
			}
		}
		if missing > 0 {
			return nil, conflict("%s needs %d more free %s", r.node, missing, d.Kind)
		}
	}
	return out, nil
}

// inCells reports whether a device is in one of the grant's cells.
func (r *resizer) inCells(grant *berthv1.TaskGrant, dev *topology.Device) bool {
	return dev.Cell >= 0 && slices.ContainsFunc(grant.GetCells(), func(c *berthv1.CellGrant) bool {
		return c.GetCell() == r.u.Machine().Cells[dev.Cell].ID
	})
}

// shortage describes which cell lacks memory or CPU for a grant that Usage.Add rejected.
func (r *resizer) shortage(grant *topology.Grant, err error) error {
	for i := range r.u.Machine().Cells {
		cell, milli, memory := r.u.Machine().Cells[i].ID, uint64(0), uint64(0)
		for k := range grant.Cells {
			if part := &grant.Cells[k]; part.Cell == cell {
				milli, memory = milli+uint64(part.CPUMilli)+1000*uint64(part.CPUs.Count()), memory+part.MemoryMiB
			}
		}
		if free := r.u.FreeMemory(i); memory > free {
			return conflict("%s lacks %s of memory in NUMA cell %d", r.node, bytesize.FormatExact(memory-free), cell)
		}
		if free := r.u.FreeMilli(i); milli > free {
			return conflict("%s lacks %s of CPU in NUMA cell %d", r.node, units.CPU(milli-free), cell)
		}
	}
	return conflict("%s: %w", r.node, err)
}

// InProportion divides total in proportion to the weights in by, or evenly if all weights are 0.
// It uses the largest remainder method, and breaks ties by position.
func InProportion(total uint64, by []uint64) []uint64 {
	sum := uint64(0)
	for _, n := range by {
		sum += n
	}
	out, remainders, unassigned := make([]uint64, len(by)), make([]uint64, len(by)), total
	for k, n := range by {
		if sum == 0 {
			out[k], remainders[k] = total/uint64(len(by)), 1
		} else {
			high, low := bits.Mul64(total, n)
			out[k], remainders[k] = bits.Div64(high, low, sum)
		}
		unassigned -= out[k]
	}
	for ; unassigned > 0; unassigned-- {
		largest := 0
		for k := range remainders {
			if remainders[k] > remainders[largest] {
				largest = k
			}
		}
		out[largest]++
		remainders[largest] = 0
	}
	return out
}
