package machine

import (
	"fmt"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// node is a guest NUMA node and the host NUMA cells that back it.
type node struct {
	cells []uint32
	// pins has the CPU affinity of each initial vCPU.
	pins      []string
	memoryMiB uint64
}

// cpus are the vCPUs and their topology.
type cpus struct {
	nodes []node
	// count is the initial number of vCPUs, and max the limit for hotplug.
	count, max              int
	sockets, cores, threads int
	// model is QEMU's CPU model, with added and removed features.
	model string
}

// planCPUs derives the CPU topology from the grant: one vCPU per granted CPU and one guest NUMA
// node per host NUMA cell.
func planCPUs(in *Input, b *board) (*cpus, error) {
	c := &cpus{nodes: nodesOf(in, b), threads: 1}
	exclusive, err := c.pinExclusive(in)
	if err != nil {
		return nil, err
	}
	requested := int(in.Config.GetCpu().GetCount())
	switch {
	case exclusive && requested != 0 && requested != c.count:
		return nil, invalid("cpu.count", "is %d, but the task was granted %d exclusive CPUs", requested, c.count).
			WithRemedy("omit it: with exclusive cores the VM has one vCPU per granted CPU")
	case !exclusive:
		if c.count = requested; requested == 0 {
			c.count = max(1, (int(in.Resources.GetCpuMilli())+999)/1000)
		}
		if err := c.spread(in); err != nil {
			return nil, err
		}
	}
	if err := c.setMax(in.Config.GetCpu(), b); err != nil {
		return nil, err
	}
	return c, c.divide(in.Config.GetCpu())
}

// nodesOf returns a guest NUMA node for each cell in the grant, or a single one that spans all
// cells.
func nodesOf(in *Input, b *board) []node {
	var perCell []node
	var spanning node
	for _, g := range in.Grant.GetCells() {
		if g.GetCpus() == "" && g.GetMemoryMib() == 0 && len(g.GetHugepages()) == 0 {
			continue
		}
		spanning.cells = append(spanning.cells, g.GetCell())
		perCell = append(perCell, node{cells: []uint32{g.GetCell()}})
	}
	memory := in.Config.GetMemory()
	if len(perCell) > 1 && b.numa && (memory == nil || defaultTrue(memory.Numa)) {
		return perCell
	}
	return []node{spanning}
}

// nodeOf returns the index of the guest NUMA node that a cell backs, or -1.
func (c *cpus) nodeOf(cell uint32) int {
	return slices.IndexFunc(c.nodes, func(n node) bool { return slices.Contains(n.cells, cell) })
}

// pinExclusive assigns a vCPU to each granted CPU, core by core.
func (c *cpus) pinExclusive(in *Input) (bool, error) {
	threads := -1 // granted threads per core; 0 if they differ
	for _, g := range in.Grant.GetCells() {
		set, err := topology.ParseCPUSet(g.GetCpus())
		if err != nil {
			return false, problem.New(problem.Internal, "", "invalid grant for NUMA cell %d: %v", g.GetCell(), err)
		}
		if set.Empty() {
			continue
		}
		n := &c.nodes[c.nodeOf(g.GetCell())]
		for _, core := range coresOf(in.Cells, g.GetCell(), set) {
			if threads < 0 {
				threads = len(core)
			} else if threads != len(core) {
				threads = 0
			}
			for _, cpu := range core {
				n.pins = append(n.pins, fmt.Sprint(cpu))
				c.count++
			}
		}
	}
	c.threads = max(1, threads)
	return c.count > 0, nil
}

// coresOf groups a cell's granted CPUs by physical core. A CPU whose core is unknown is treated as
// a separate core.
func coresOf(cells []*berthv1.Cell, id uint32, granted topology.CPUSet) (cores [][]int) {
	rest := granted.Clone()
	for _, cell := range cells {
		if cell.GetId() != id {
			continue
		}
		for _, list := range cell.GetCores() {
			set, err := topology.ParseCPUSet(list)
			if err != nil {
				continue
			}
			if core := slices.Collect(rest.Intersect(set).All()); len(core) > 0 {
				cores = append(cores, core)
			}
			rest.RemoveAll(set)
		}
	}
	for cpu := range rest.All() {
		cores = append(cores, []int{cpu})
	}
	return cores
}

// spread distributes unpinned vCPUs over the guest NUMA nodes. Each vCPU runs on the shared CPUs
// of the host cell that holds its memory.
func (c *cpus) spread(in *Input) error {
	shared, err := topology.ParseCPUSet(in.SharedCPUs)
	if err != nil {
		return problem.New(problem.Internal, "", "the node's shared CPUs: %v", err)
	}
	for i := range c.count {
		n := &c.nodes[i*len(c.nodes)/c.count]
		n.pins = append(n.pins, sharedCPUsOf(in.Cells, n, shared, len(c.nodes) > 1))
	}
	return nil
}

func sharedCPUsOf(cells []*berthv1.Cell, n *node, shared topology.CPUSet, multiNode bool) string {
	var local topology.CPUSet
	for _, cell := range cells {
		if !multiNode || !slices.Contains(n.cells, cell.GetId()) {
			continue
		}
		for _, list := range cell.GetCores() {
			if set, err := topology.ParseCPUSet(list); err == nil {
				local.AddAll(set)
			}
		}
		if reserved, err := topology.ParseCPUSet(cell.GetReservedCpus()); err == nil {
			local.RemoveAll(reserved)
		}
	}
	if !shared.Empty() {
		local = local.Intersect(shared)
	}
	return local.String()
}

func (c *cpus) setMax(config *berthv1.QemuCpu, b *board) error {
	c.max = c.count
	if requested := int(config.GetMax()); requested != 0 {
		if requested < c.count {
			return invalid("cpu.max", "is %d, but the VM starts with %d vCPUs", requested, c.count)
		}
		c.max = requested
	}
	if c.max > c.count && !b.cpuHotplug {
		return invalid("cpu.max", "machine type %s does not support vCPU hotplug", b.kind)
	}
	if c.max > b.maxVCPUs {
		return invalid("cpu.max", "%d vCPUs exceed the limit of %d for machine type %s", c.max, b.maxVCPUs, b.kind)
	}
	return nil
}

// divide computes sockets and cores. By default, sockets are as large as possible without spanning
// guest NUMA nodes.
func (c *cpus) divide(config *berthv1.QemuCpu) error {
	if t := int(config.GetThreads()); t != 0 {
		c.threads = t
	}
	if c.max%c.threads != 0 || c.count%c.threads != 0 {
		return invalid("cpu.threads", "%d vCPUs (at most %d) cannot be divided into cores of %d threads", c.count, c.max, c.threads)
	}
	for _, n := range c.nodes {
		if len(n.pins)%c.threads != 0 {
			return invalid("cpu.threads", "the %d vCPUs of one NUMA node cannot be divided into cores of %d threads", len(n.pins), c.threads)
		}
	}
	total := c.max / c.threads
	c.sockets = int(config.GetSockets())
	if c.sockets == 0 {
		size, used := (c.max-c.count)/c.threads, 0
		for _, n := range c.nodes {
			if len(n.pins) > 0 {
				size, used = gcd(size, len(n.pins)/c.threads), used+1
			}
		}
		if c.sockets = total / size; used == 1 {
			c.sockets = 1
		}
	}
	if total%c.sockets != 0 {
		return invalid("cpu.sockets", "%d cores cannot be divided into %d sockets", total, c.sockets)
	}
	c.cores = total / c.sockets
	return nil
}

func gcd(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}
