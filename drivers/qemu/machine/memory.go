package machine

import (
	"encoding/json"
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// memorySlots is the number of DIMMs that can be hotplugged.
const memorySlots = 16

// planMemory divides the guest's memory among the guest NUMA nodes. It returns the hugepage size
// in KiB, or 0 for normal pages.
func planMemory(in *Input, nodes []node) (pageKiB uint64, err error) {
	for _, h := range in.Resources.GetHugepages() {
		if h.GetCount() == 0 {
			continue
		}
		if pageKiB != 0 && pageKiB != h.GetSizeKib() {
			return 0, invalid("memory", "the task requests several hugepage sizes, but a VM can use only one")
		}
		pageKiB = h.GetSizeKib()
	}
	if pageKiB != 0 {
		return pageKiB, planHugepages(in, nodes, pageKiB)
	}
	planNormalPages(in, nodes)
	return 0, nil
}

func planHugepages(in *Input, nodes []node, pageKiB uint64) error {
	for _, g := range in.Grant.GetCells() {
		for _, h := range g.GetHugepages() {
			if h.GetSizeKib() != pageKiB {
				continue
			}
			kib := h.GetCount() * pageKiB
			if kib%1024 != 0 {
				return invalid("memory", "%d hugepages of %d KiB are not a whole number of MiB", h.GetCount(), pageKiB)
			}
			i := slices.IndexFunc(nodes, func(n node) bool { return slices.Contains(n.cells, g.GetCell()) })
			nodes[i].memoryMiB += kib / 1024
		}
	}
	return nil
}

// planNormalPages divides the memory in proportion to the grant, which also includes QEMU's
// overhead.
func planNormalPages(in *Input, nodes []node) {
	total := in.Resources.GetMemoryMib()
	var granted, remaining uint64 = 0, total
	parts := make([]uint64, len(nodes))
	for _, g := range in.Grant.GetCells() {
		i := slices.IndexFunc(nodes, func(n node) bool { return slices.Contains(n.cells, g.GetCell()) })
		if i >= 0 {
			parts[i] += g.GetMemoryMib()
			granted += g.GetMemoryMib()
		}
	}
	if granted == 0 {
		nodes[0].memoryMiB = total
		return
	}
	for i := range nodes {
		nodes[i].memoryMiB = total * parts[i] / granted
		remaining -= nodes[i].memoryMiB
	}
	// The rounding remainder goes to the largest node.
	largest := slices.Index(parts, slices.Max(parts))
	nodes[largest].memoryMiB += remaining
}

// memory emits the memory and the NUMA nodes.
func (b *builder) memory(c *cpus, pageKiB uint64) error {
	for _, n := range c.nodes {
		b.out.MemoryMiB += n.memoryMiB
	}
	if b.out.MemoryMiB == 0 {
		return invalid("memory", "the VM has no memory").WithRemedy("set the task's memory, or hugepages")
	}
	size := []string{fmt.Sprintf("%dM", b.out.MemoryMiB)}
	if limit := b.in.Config.GetMemory().GetMaxMib(); limit != 0 {
		switch {
		case limit < b.out.MemoryMiB:
			return invalid("memory.max", "is %d MiB, but the VM starts with %d MiB", limit, b.out.MemoryMiB)
		case limit > b.out.MemoryMiB && !b.board.memoryHotplug:
			return invalid("memory.max", "machine type %s does not support memory hotplug", b.board.kind)
		case limit > b.out.MemoryMiB:
			size = append(size, fmt.Sprintf("slots=%d", memorySlots), fmt.Sprintf("maxmem=%dM", limit))
		}
	}
	b.flag("m", size...)
	for i, n := range c.nodes {
		p := b.backend(n, pageKiB)
		text, err := json.Marshal(p)
		if err != nil {
			return err
		}
		b.out.Nodes = append(b.out.Nodes, MemoryNode{MiB: n.memoryMiB, Backend: text})
		if n.memoryMiB > 0 {
			b.object(p.with("id", memoryID(i)).with("size", n.memoryMiB<<20))
		}
	}
	if len(c.nodes) > 1 {
		b.numa(c)
	}
	return nil
}

// backend returns the memory backend of a guest NUMA node, bound to its host cells.
func (b *builder) backend(n node, pageKiB uint64) props {
	shared := b.in.Config.GetMemory().GetShared() || len(b.in.MountTags) > 0
	kind := "memory-backend-ram"
	if pageKiB != 0 || shared {
		kind = "memory-backend-memfd"
	}
	p := props{{"qom-type", kind}}
	if pageKiB != 0 {
		// Preallocate: a VM that ran out of hugepages later would be killed.
		p = p.with("hugetlb", true).with("hugetlbsize", pageKiB<<10).with("prealloc", true)
	}
	if kind == "memory-backend-memfd" {
		p = p.with("share", true)
	}
	if cells := cellsWithMemory(b.in, n.cells); len(b.in.Cells) > 1 && len(cells) > 0 {
		policy := "bind"
		if b.in.Grant.GetOvercommittedMib() > 0 { // the cells have no room reserved for all of it
			policy = "preferred"
		}
		p = p.with("host-nodes", cells).with("policy", policy)
	}
	return p
}

// memoryPrefix is the ID prefix of the initial memory backends.
const memoryPrefix = "mem"

func memoryID(node int) string { return fmt.Sprint(memoryPrefix, node) }

// cellsWithMemory returns the cells in which memory was granted.
func cellsWithMemory(in *Input, cells []uint32) (result []uint32) {
	for _, g := range in.Grant.GetCells() {
		if slices.Contains(cells, g.GetCell()) && (g.GetMemoryMib() > 0 || len(g.GetHugepages()) > 0) {
			result = append(result, g.GetCell())
		}
	}
	return result
}

// numa emits the guest's NUMA nodes, their vCPUs and their distances.
func (b *builder) numa(c *cpus) {
	for i, n := range c.nodes {
		items := []string{"node", fmt.Sprintf("nodeid=%d", i)}
		if n.memoryMiB > 0 {
			items = append(items, "memdev="+memoryID(i))
		}
		b.flag("numa", items...)
	}
	for socket, cores := range c.coreNodes() {
		b.numaSocket(socket, cores)
	}
	for _, d := range distances(b.in.Cells, c.nodes) {
		b.flag("numa", "dist", fmt.Sprintf("src=%d", d.from), fmt.Sprintf("dst=%d", d.to), fmt.Sprintf("val=%d", d.value))
	}
}

// numaSocket assigns a socket to a guest NUMA node. If the configured socket spans several nodes,
// it assigns each core separately.
func (b *builder) numaSocket(socket int, cores []int) {
	if slices.Max(cores) == slices.Min(cores) {
		b.flag("numa", "cpu", fmt.Sprintf("node-id=%d", cores[0]), fmt.Sprintf("socket-id=%d", socket))
		return
	}
	for core, i := range cores {
		b.flag("numa", "cpu", fmt.Sprintf("node-id=%d", i), fmt.Sprintf("socket-id=%d", socket), fmt.Sprintf("core-id=%d", core))
	}
}

// coreNodes returns the guest NUMA node of each core of each socket. The initial cores come first;
// spare cores are distributed round-robin.
func (c *cpus) coreNodes() [][]int {
	var flat []int
	for i, n := range c.nodes {
		for range len(n.pins) / c.threads {
			flat = append(flat, i)
		}
	}
	for spare := 0; len(flat) < c.sockets*c.cores; spare++ {
		next := spare / c.cores % len(c.nodes)
		flat = append(flat, next)
	}
	return slices.Collect(slices.Chunk(flat, c.cores))
}

type distance struct {
	from, to int
	value    uint32
}

// distances returns the distances between the guest NUMA nodes, taken from their host cells. It
// returns nil if the host's data is unusable.
func distances(cells []*berthv1.Cell, nodes []node) (out []distance) {
	indexOf := func(n node) int {
		return slices.IndexFunc(cells, func(c *berthv1.Cell) bool { return c.GetId() == n.cells[0] })
	}
	for i, from := range nodes {
		for j, to := range nodes {
			if i == j {
				continue
			}
			a, b := indexOf(from), indexOf(to)
			if a < 0 || b < 0 || b >= len(cells[a].GetDistances()) {
				return nil
			}
			value := cells[a].GetDistances()[b]
			if value <= 10 || value > 254 {
				return nil
			}
			out = append(out, distance{i, j, value})
		}
	}
	return out
}
