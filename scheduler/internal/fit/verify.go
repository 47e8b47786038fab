package fit

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/convert"
	"github.com/berthd/berth/scheduler/topology"
)

// Verify checks that an assignment grants exactly the request and obeys its topology policy. It
// does not check free capacity. It returns a copy with the derived fields set.
func (req *Request) Verify(m *topology.Machine, n *berthv1.Node, proposed *berthv1.Assignment) (*berthv1.Assignment, error) {
	ports, err := req.verifyPorts(m, n, proposed.GetPorts())
	switch {
	case err != nil:
		return nil, err
	case proposed.GetDiskMib() != req.DiskMiB:
		return nil, invalid("assignment.disk_mib", "%d MiB granted, %d requested", proposed.GetDiskMib(), req.DiskMiB)
	case proposed.GetWholeNode() != req.WholeNode:
		return nil, invalid("assignment.whole_node", "%v granted, %v requested", proposed.GetWholeNode(), req.WholeNode)
	case len(proposed.GetTasks()) != len(req.Tasks):
		return nil, invalid("assignment.tasks", "%d tasks have a grant, but the group has %d", len(proposed.GetTasks()), len(req.Tasks))
	}
	out := &berthv1.Assignment{Ports: ports, DiskMib: proposed.GetDiskMib(), WholeNode: proposed.GetWholeNode(), Volumes: req.Volumes, BestEffort: req.bestEffortGrant(), Stopped: req.Stopped}
	c := verifier{req: req, m: m, cells: map[int]*Need{}, taken: map[string]bool{}}
	for i := range req.Tasks {
		t := &req.Tasks[i]
		at := slices.IndexFunc(proposed.GetTasks(), func(grant *berthv1.TaskGrant) bool { return grant.GetTask() == t.name })
		if at < 0 {
			return nil, invalid("assignment.tasks", "task %q has no grant", t.name)
		}
		grant := proposed.GetTasks()[at]
		if err := c.checkTask(t, grant); err != nil {
			return nil, invalid(fmt.Sprintf("assignment.tasks[%d]", at), "task %q: %w", t.name, err)
		}
		out.Tasks = append(out.Tasks, proto.CloneOf(grant))
		out.Tasks[i].OvercommittedMib = t.overcommitted
	}
	if err := c.checkPolicy(); err != nil {
		return nil, invalid("assignment", "%w", err)
	}
	return out, nil
}

// verifier sums up what an assignment grants.
type verifier struct {
	req   *Request
	m     *topology.Machine
	cells map[int]*Need   // aligned resources by cell index
	taken map[string]bool // device IDs
}

// cell returns the sum for a cell, or a throwaway value if the resource is not aligned.
func (v *verifier) cell(i int, a Alignment) *Need {
	if v.req.Align&a == 0 {
		return &Need{}
	}
	if v.cells[i] == nil {
		v.cells[i] = &Need{}
	}
	return v.cells[i]
}

func (v *verifier) checkTask(t *taskNeed, grant *berthv1.TaskGrant) error {
	var sum Need
	seen := map[uint32]bool{}
	for _, part := range grant.GetCells() {
		i := v.m.CellIndex(part.GetCell())
		switch {
		case i < 0:
			return fmt.Errorf("the node has no NUMA cell %d", part.GetCell())
		case seen[part.GetCell()]:
			return fmt.Errorf("duplicate NUMA cell %d in the grant", part.GetCell())
		}
		seen[part.GetCell()] = true
		if err := v.addPart(t, i, part, &sum); err != nil {
			return fmt.Errorf("NUMA cell %d: %w", part.GetCell(), err)
		}
	}
	switch {
	case sum.Cores != t.Cores || sum.Threads != t.Threads:
		return fmt.Errorf("%d exclusive cores granted, %d requested", sum.Cores+sum.Threads, t.Cores+t.Threads)
	case sum.Milli != t.Milli:
		return fmt.Errorf("%d shared millicores granted, %d requested", sum.Milli, t.Milli)
	case sum.Memory != t.Memory:
		return fmt.Errorf("%d MiB granted, %d requested", sum.Memory, t.Memory)
	}
	var requested Need
	requested.add(&t.Need) // merges repeated page sizes
	for _, h := range sum.Hugepages {
		if i := sizeIndex(requested.Hugepages, h.SizeKiB); i < 0 || requested.Hugepages[i].Count != h.Count {
			return fmt.Errorf("%d hugepages of %d KiB granted, which differs from the request", h.Count, h.SizeKiB)
		}
	}
	for _, h := range requested.Hugepages {
		if h.Count > 0 && sizeIndex(sum.Hugepages, h.SizeKiB) < 0 {
			return fmt.Errorf("no hugepages of %d KiB granted, %d requested", h.SizeKiB, h.Count)
		}
	}
	return v.checkDevices(t, grant.GetDevices())
}

func sizeIndex(list []topology.Hugepages, size uint64) int {
	return slices.IndexFunc(list, func(h topology.Hugepages) bool { return h.SizeKiB == size })
}

// addPart adds one of a task's cell grants to the sums.
func (v *verifier) addPart(t *taskNeed, i int, part *berthv1.CellGrant, sum *Need) error {
	one := Need{Milli: uint64(part.GetCpuMilli()), Memory: part.GetMemoryMib()}
	if part.GetCpus() != "" {
		cpus, err := topology.ParseCPUSet(part.GetCpus())
		if err != nil {
			return err
		}
		if one.Cores, one.Threads, err = coresOf(&v.m.Cells[i], cpus, t.Cores > 0); err != nil {
			return err
		}
	}
	if one.Milli > convert.MaxMilli || one.Memory > convert.MaxMemory {
		return fmt.Errorf("%d millicores or %d MiB exceeds the limit", one.Milli, one.Memory)
	}
	for _, h := range part.GetHugepages() {
		if h.GetCount() > convert.MaxPages || h.GetCount() == 0 {
			return fmt.Errorf("invalid number of hugepages %d", h.GetCount())
		}
		one.add(&Need{Hugepages: []topology.Hugepages{{SizeKiB: h.GetSizeKib(), Count: h.GetCount()}}})
	}
	sum.add(&one)
	if one.Milli > 0 || one.Cores+one.Threads > 0 {
		v.cell(i, alignCPU).add(&Need{Milli: one.Milli, Cores: one.Cores, Threads: one.Threads})
	}
	if one.Memory > 0 {
		v.cell(i, alignMemory).add(&Need{Memory: one.Memory})
	}
	if len(one.Hugepages) > 0 {
		v.cell(i, alignHugepages).add(&Need{Hugepages: one.Hugepages})
	}
	return nil
}

// coresOf counts exclusive CPUs of a cell, as whole cores or as threads.
func coresOf(cell *topology.Cell, cpus topology.CPUSet, whole bool) (cores, threads int, err error) {
	if !cell.Schedulable.ContainsAll(cpus) {
		return 0, 0, fmt.Errorf("CPUs %s are reserved or not all in this cell", cpus)
	}
	if !whole {
		return 0, cpus.Count(), nil
	}
	for k := range cell.Cores {
		core := &cell.Cores[k]
		switch common := core.Threads.CountCommon(cpus); {
		case common == 0:
		case common != core.Count || !core.Whole:
			return 0, 0, fmt.Errorf("CPUs %s are not whole cores: core %s is split", cpus, core.Threads)
		default:
			cores++
		}
	}
	return cores, 0, nil
}

// checkDevices checks that the granted devices match the task's requests.
func (v *verifier) checkDevices(t *taskNeed, grants []*berthv1.DeviceGrant) error {
	devs := make([]*topology.Device, len(grants))
	total := 0
	for k := range t.Need.Devices {
		total += t.Need.Devices[k].Count
	}
	if len(grants) != total {
		return fmt.Errorf("%d devices granted, %d requested", len(grants), total)
	}
	for i, d := range grants {
		at := v.m.DeviceIndex(d.GetId())
		if at < 0 {
			return fmt.Errorf("the node has no device %q", d.GetId())
		}
		if v.taken[d.GetId()] && d.GetShareMilli() == topology.WholeDevice {
			return fmt.Errorf("device %q is granted twice", d.GetId())
		}
		v.taken[d.GetId()] = true
		if devs[i] = &v.m.Devices[at]; devs[i].Kind != d.GetKind() {
			return fmt.Errorf("device %q is a %s, not a %s", d.GetId(), devs[i].Kind, d.GetKind())
		}
		if a := AlignmentOf(devs[i].Kind); a != 0 && v.req.Align&a != 0 && (v.req.Policy != Anywhere || v.req.cells > 0) {
			if devs[i].Cell < 0 {
				return fmt.Errorf("device %q must be aligned, but its cell is unknown", d.GetId())
			}
			v.cell(devs[i].Cell, a).Devices = append(v.cell(devs[i].Cell, a).Devices, DeviceNeed{Kind: devs[i].Kind, Count: 1})
		}
	}
	return v.match(t, grants, devs)
}

// maxMatchSteps limits the search for a matching of devices to requests.
const maxMatchSteps = 100_000

// match assigns the granted devices to the task's requests by backtracking.
func (v *verifier) match(t *taskNeed, grants []*berthv1.DeviceGrant, devs []*topology.Device) error {
	owner := make([]int, len(devs)) // 1 + index of the request, or 0
	steps := maxMatchSteps
	var assign func(ask, missing int, from int) bool
	assign = func(ask, missing, from int) bool {
		if missing == 0 {
			need := &t.Need.Devices[ask]
			if !v.linkedAll(need, ask+1, owner, devs) {
				return false
			}
			if ask+1 == len(t.Need.Devices) {
				return v.nearAll(t, owner, devs)
			}
			return assign(ask+1, t.Need.Devices[ask+1].Count, 0)
		}
		for i := from; i < len(devs); i++ {
			need := &t.Need.Devices[ask]
			if steps--; steps < 0 {
				return false
			}
			if owner[i] != 0 || grants[i].GetShareMilli() != need.Share || !need.Matches(devs[i]) {
				continue
			}
			owner[i] = ask + 1
			if assign(ask, missing-1, i+1) {
				return true
			}
			owner[i] = 0
		}
		return false
	}
	if len(t.Need.Devices) == 0 || assign(0, t.Need.Devices[0].Count, 0) {
		return nil
	}
	var descriptions []string
	for k := range t.Need.Devices {
		descriptions = append(descriptions, t.Need.Devices[k].String())
	}
	return fmt.Errorf("the devices do not match the request %v", descriptions)
}

// linkedAll reports whether a request's devices are distinct and linked as required.
func (v *verifier) linkedAll(need *DeviceNeed, ask int, owner []int, devs []*topology.Device) bool {
	for i := range owner {
		for k := range owner[:i] {
			if owner[i] != ask || owner[k] != ask {
				continue
			}
			if devs[i] == devs[k] || need.link != "" &&
				!v.m.Linked(v.m.DeviceIndex(devs[i].ID), v.m.DeviceIndex(devs[k].ID), need.link) {
				return false
			}
		}
	}
	return true
}

// nearAll reports whether the task's devices satisfy all near constraints.
func (v *verifier) nearAll(t *taskNeed, owner []int, devs []*topology.Device) bool {
	for i, o := range owner {
		need := &t.Need.Devices[o-1]
		if need.near != "" && !slices.ContainsFunc(devs, func(d *topology.Device) bool {
			return d.Kind == need.near && areNear(v.m, v.m.DeviceIndex(devs[i].ID), v.m.DeviceIndex(d.ID), need.within)
		}) {
			return false
		}
	}
	return true
}

// checkPolicy checks how the aligned resources are distributed over cells.
func (v *verifier) checkPolicy() error {
	if v.req.cells > 0 {
		return v.checkEvenSplit()
	}
	switch v.req.Policy {
	case SingleCell:
		if len(v.cells) > 1 {
			return fmt.Errorf("the grant spans %d cells, but the policy requires one", len(v.cells))
		}
	case Restricted:
		if limit := fewestCells(v.m, v.req); len(v.cells) > limit {
			return fmt.Errorf("the grant spans %d cells, but the policy allows %d", len(v.cells), limit)
		}
	}
	return nil
}

// checkEvenSplit checks an even split.
func (v *verifier) checkEvenSplit() error {
	if len(v.cells) > v.req.cells || len(v.cells) < v.req.cells && !v.isPart(&Need{}) {
		return fmt.Errorf("the grant spans %d cells, but the policy requires %d", len(v.cells), v.req.cells)
	}
	for i, n := range v.cells {
		if !v.isPart(n) {
			return fmt.Errorf("NUMA cell %d does not hold an equal part of a split over %d cells", v.m.Cells[i].ID, v.req.cells)
		}
	}
	return nil
}

// isPart reports whether n is one cell's part of an even split. Because of rounding, shared CPU
// and memory may be one unit below Request.perCell.
func (v *verifier) isPart(n *Need) bool {
	part := &v.req.perCell
	if n.Cores != part.Cores || n.Threads != part.Threads || len(n.Hugepages) != len(part.Hugepages) ||
		n.Milli > part.Milli || n.Milli+1 < part.Milli || n.Memory > part.Memory || n.Memory+1 < part.Memory {
		return false
	}
	for _, h := range part.Hugepages {
		if k := n.pageIndex(h.SizeKiB); k < 0 || n.Hugepages[k].Count != h.Count {
			return false
		}
	}
	for k := range v.req.Total.Devices {
		kind := v.req.Total.Devices[k].Kind
		if v.req.Align&AlignmentOf(kind) != 0 && devicesOf(n, kind)*v.req.cells != devicesOf(&v.req.Total, kind) {
			return false
		}
	}
	return true
}
