package inventory

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// numaNode is a NUMA node as the kernel reports it, before it is converted to a cell. In this
// file, "node" always means a NUMA node.
type numaNode struct {
	id        int
	cpus      topology.CPUSet
	memoryMiB uint64
	hugepages []*berthv1.Hugepages
	// distances are keyed by node ID.
	distances map[int]uint32
	// initiators are the nodes whose CPUs have the best access to this memory (ACPI HMAT).
	initiators []int
	// hidden marks a node that is dropped unless it has usable CPUs.
	hidden bool
}

func nodePath(id int) string { return fmt.Sprintf("%s/node%d", nodeDir, id) }

// readNodes returns the NUMA nodes with the CPUs and memory that tasks can use, ordered by ID.
func readNodes(t tree, c *cpus, mems topology.CPUSet) []*numaNode {
	present := t.numbered(nodeDir, "node")
	ids := onlineNodes(t, present)
	var nodes []*numaNode
	unassigned, overlap := c.online.Clone(), false
	for _, id := range ids {
		n := readNode(t, id, ids)
		n.cpus = n.cpus.Intersect(c.online)
		overlap = overlap || !unassigned.ContainsAll(n.cpus)
		unassigned.RemoveAll(n.cpus)
		nodes = append(nodes, n)
	}
	if overlap || len(nodes) == 0 || slices.Equal(present, []int{0}) {
		return []*numaNode{singleNode(t, c, nodes)}
	}
	gpuMemory := gpuMemoryNodes(t)
	for _, n := range nodes {
		if gpuMemory.Contains(n.id) && n.cpus.Empty() || !mems.Empty() && !mems.Contains(n.id) && n.memoryMiB > 0 {
			n.memoryMiB, n.hugepages, n.hidden = 0, nil, true
		}
	}
	nodes = adoptCPUs(nodes, c, unassigned)
	joinInitiators(nodes)
	return slices.DeleteFunc(nodes, func(n *numaNode) bool { return n.hidden && n.cpus.Empty() })
}

func onlineNodes(t tree, present []int) []int {
	online, err := topology.ParseCPUSet(t.text(nodeDir + "/online"))
	if err != nil || online.Empty() {
		return present
	}
	return slices.DeleteFunc(slices.Clone(present), func(id int) bool { return !online.Contains(id) })
}

func readNode(t tree, id int, online []int) *numaNode {
	dir := nodePath(id)
	n := &numaNode{id: id, memoryMiB: memTotal(t.text(dir + "/meminfo")), hugepages: readHugepages(t, dir+"/hugepages"), distances: map[int]uint32{}}
	n.cpus, _ = t.cpus(dir+"/cpulist", dir+"/cpumap")
	if fields := strings.Fields(t.text(dir + "/distance")); len(fields) == len(online) {
		for i, field := range fields {
			if d, err := strconv.ParseUint(field, 10, 16); err == nil {
				n.distances[online[i]] = uint32(d)
			}
		}
	}
	// access1 lists only CPU initiators. Kernels before 5.10 have only access0.
	if n.initiators = t.numbered(dir+"/access1/initiators", "node"); len(n.initiators) == 0 {
		n.initiators = t.numbered(dir+"/access0/initiators", "node")
	}
	return n
}

// singleNode describes a host without NUMA, or one whose firmware cannot be trusted because it
// assigns a CPU to several nodes.
func singleNode(t tree, c *cpus, nodes []*numaNode) *numaNode {
	host := &numaNode{cpus: c.online, hugepages: readHugepages(t, "sys/kernel/mm/hugepages")}
	if len(nodes) == 1 && len(nodes[0].hugepages) > 0 {
		host.hugepages = nodes[0].hugepages
	}
	// A node's own total fluctuates with ballooning and deferred initialization.
	if host.memoryMiB = memTotal(t.text("proc/meminfo")); host.memoryMiB == 0 {
		for _, n := range nodes {
			host.memoryMiB += n.memoryMiB
		}
	}
	return host
}

// gpuMemoryNodes returns the nodes that hold coherent GPU memory, as on POWER9 and Grace Hopper.
func gpuMemoryNodes(t tree) (nodes topology.CPUSet) {
	const dir = "proc/driver/nvidia/gpus"
	for _, gpu := range t.names(dir) {
		for line := range strings.Lines(t.text(dir + "/" + gpu + "/numa_status")) {
			value, ok := strings.CutPrefix(line, "Node:")
			if id, err := strconv.Atoi(strings.TrimSpace(value)); ok && err == nil && id >= 0 && id < maxCPU {
				nodes.Add(id)
			}
		}
	}
	return nodes
}

// adoptCPUs assigns each CPU that no online NUMA node lists to a NUMA node of the same socket. If
// the socket has none, adoptCPUs adds a NUMA node without memory.
func adoptCPUs(nodes []*numaNode, c *cpus, orphans topology.CPUSet) []*numaNode {
	for cpu := range orphans.All() {
		i := slices.IndexFunc(nodes, func(n *numaNode) bool { return !n.cpus.Empty() && c.socket[n.cpus.First()] == c.socket[cpu] })
		if orphans.Equal(c.online) { // the nodes' CPU lists are unreadable
			i = 0
		}
		if i < 0 {
			for i = 0; i < len(nodes) && nodes[i].id == i; {
				i++
			}
			nodes = slices.Insert(nodes, i, &numaNode{id: i})
		}
		nodes[i].cpus.Add(cpu)
	}
	return nodes
}

// joinInitiators moves the CPUs of each memoryless node to the memory that is most local to them.
// The cell keeps the ID of the memory node, which drivers use for cpuset.mems.
func joinInitiators(nodes []*numaNode) {
	for _, n := range nodes {
		if n.memoryMiB > 0 || n.cpus.Empty() {
			continue
		}
		var best *numaNode
		for _, target := range nodes {
			if target.memoryMiB > 0 && slices.Contains(target.initiators, n.id) && (best == nil || len(target.initiators) < len(best.initiators)) {
				best = target
			}
		}
		if best != nil {
			best.cpus.AddAll(n.cpus)
			n.cpus, n.hidden = topology.CPUSet{}, true
		}
	}
}

func (n *numaNode) distance(to *numaNode) uint32 {
	if d, ok := n.distances[to.id]; ok {
		return d
	}
	if n == to {
		return localDistance
	}
	return remoteDistance
}

// socket returns the socket of the NUMA node's CPUs. For a NUMA node without CPUs, it returns the
// socket of its initiator, or else of the nearest CPUs.
func (n *numaNode) socket(c *cpus, nodes []*numaNode) (socket uint32) {
	if !n.cpus.Empty() {
		return c.socket[n.cpus.First()]
	}
	best := ^uint32(0)
	for _, other := range nodes {
		d := n.distance(other)
		if slices.Contains(n.initiators, other.id) {
			d = 0
		}
		if !other.cpus.Empty() && d < best {
			best, socket = d, c.socket[other.cpus.First()]
		}
	}
	return socket
}

// locator maps the kernel's locality information to cell IDs.
type locator struct {
	t     tree
	cells []*berthv1.Cell
}

// node returns the cell for a device's numa_node, or -1 if there is none.
func (l locator) node(id int32) int32 {
	switch {
	case len(l.cells) == 1:
		return int32(l.cells[0].GetId())
	case id < 0:
		return -1
	case slices.ContainsFunc(l.cells, func(c *berthv1.Cell) bool { return c.GetId() == uint32(id) }):
		return id
	}
	return l.cpus(nodePath(int(id))+"/cpulist", nodePath(int(id))+"/cpumap")
}

// cpus returns the cell that contains the CPUs in a list or mask file, or -1 unless exactly one
// cell does.
func (l locator) cpus(list, mask string) int32 {
	set, _ := l.t.cpus(list, mask)
	found := int32(-1)
	for _, c := range l.cells {
		if cpusOf(c).Overlaps(set) {
			if found >= 0 {
				return -1
			}
			found = int32(c.GetId())
		}
	}
	return found
}
