package inventory

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

const (
	cpuDir  = "sys/devices/system/cpu"
	nodeDir = "sys/devices/system/node"

	localDistance, remoteDistance = 10, 20
)

// cpus are the node's online CPUs.
type cpus struct {
	online topology.CPUSet
	core   map[int]topology.CPUSet // by CPU: the online threads of its core
	socket map[int]uint32
}

func (c *cpus) sockets() map[uint32]bool {
	all := map[uint32]bool{}
	for cpu := range c.online.All() {
		all[c.socket[cpu]] = true
	}
	return all
}

// cores returns the distinct cores of a CPU set, ordered by their lowest thread.
func (c *cpus) cores(set topology.CPUSet) []topology.CPUSet {
	var cores []topology.CPUSet
	var seen topology.CPUSet
	for cpu := range set.All() {
		if seen.Contains(cpu) {
			continue
		}
		// A core belongs to one cell, so split it if the kernel lists its threads in two.
		threads := c.core[cpu].Intersect(set).Minus(seen)
		threads.Add(cpu)
		cores = append(cores, threads)
		seen.AddAll(threads)
	}
	return cores
}

func readCPUs(t tree, allowed topology.CPUSet) *cpus {
	c := &cpus{core: map[int]topology.CPUSet{}, socket: map[int]uint32{}}
	c.online = onlineCPUs(t)
	if c.online.Overlaps(allowed) {
		c.online = c.online.Intersect(allowed)
	}
	packages := map[int]uint32{} // by first CPU, for kernels that report no package ID
	for cpu := range c.online.All() {
		dir := path.Join(cpuDir, fmt.Sprintf("cpu%d", cpu), "topology")
		threads, ok := t.cpus(dir+"/core_cpus_list", dir+"/core_cpus")
		if !ok {
			threads, ok = t.cpus(dir+"/thread_siblings_list", dir+"/thread_siblings")
		}
		if !ok || !threads.Contains(cpu) {
			threads = topology.NewCPUSet(cpu)
		}
		c.core[cpu] = threads.Intersect(c.online)
		if n, ok := t.number(dir + "/physical_package_id"); ok && n >= 0 && n < 1<<31 {
			c.socket[cpu] = uint32(n)
		} else if siblings, ok := t.cpus(dir+"/core_siblings_list", dir+"/core_siblings"); ok && !siblings.Empty() {
			if _, seen := packages[siblings.First()]; !seen {
				packages[siblings.First()] = uint32(len(packages))
			}
			c.socket[cpu] = packages[siblings.First()]
		}
	}
	return c
}

// onlineCPUs reads the kernel's list of online CPUs. It falls back to each CPU's online file, and
// then to /proc/cpuinfo.
func onlineCPUs(t tree) topology.CPUSet {
	var present topology.CPUSet
	for _, n := range t.numbered(cpuDir, "cpu") {
		if v, ok := t.number(path.Join(cpuDir, fmt.Sprintf("cpu%d", n), "online")); !ok || v != 0 {
			present.Add(n)
		}
	}
	if set, err := topology.ParseCPUSet(t.text(cpuDir + "/online")); err == nil && !set.Empty() {
		if present.Empty() {
			return set
		}
		if both := set.Intersect(present); !both.Empty() {
			return both
		}
	}
	if present.Empty() {
		for _, line := range strings.Split(t.text("proc/cpuinfo"), "\n") {
			key, value, _ := strings.Cut(line, ":")
			if n, err := strconv.Atoi(strings.TrimSpace(value)); strings.TrimSpace(key) == "processor" && err == nil && n >= 0 && n < maxCPU {
				present.Add(n)
			}
		}
	}
	return present
}

// cellFingerprint returns a fingerprint that changes with CPUs, memory or hugepages.
func cellFingerprint(t tree, allowed cpuset) string {
	online := t.text(cpuDir + "/online")
	if online == "" {
		online = onlineCPUs(t).String()
	}
	fingerprint := fmt.Sprintln(online, memTotal(t.text("proc/meminfo")), t.text(nodeDir+"/online"), allowed.cpus.String(), allowed.mems.String())
	ids := t.numbered(nodeDir, "node")
	for _, id := range ids {
		dir := path.Join(nodeDir, fmt.Sprintf("node%d", id))
		fingerprint += fmt.Sprintf(";%d", id)
		if len(ids) > 1 {
			fingerprint += fmt.Sprintf(":%d", memTotal(t.text(dir+"/meminfo")))
		}
		for _, h := range readHugepages(t, dir+"/hugepages") {
			fingerprint += fmt.Sprintf(",%d:%d", h.GetSizeKib(), h.GetCount())
		}
	}
	for _, h := range readHugepages(t, "sys/kernel/mm/hugepages") {
		fingerprint += fmt.Sprintf(",%d:%d", h.GetSizeKib(), h.GetCount())
	}
	return fingerprint
}

// readCells returns one cell for each usable NUMA node.
func readCells(t tree, c *cpus, mems topology.CPUSet) []*berthv1.Cell {
	var cells []*berthv1.Cell
	nodes := readNodes(t, c, mems)
	for _, n := range nodes {
		cell := &berthv1.Cell{Id: uint32(n.id), Socket: n.socket(c, nodes), MemoryMib: n.memoryMiB, Hugepages: n.hugepages}
		cores := c.cores(n.cpus)
		for _, core := range cores {
			cell.Cores = append(cell.Cores, core.String())
		}
		for _, h := range n.hugepages {
			cell.ReservedMemoryMib = min(n.memoryMiB, cell.GetReservedMemoryMib()+h.GetSizeKib()*h.GetCount()/1024)
		}
		for _, other := range nodes {
			cell.Distances = append(cell.Distances, n.distance(other))
		}
		cell.Caches = readCaches(t, c, cores)
		cells = append(cells, cell)
	}
	return cells
}

// cpusOf returns a cell's CPUs.
func cpusOf(cell *berthv1.Cell) topology.CPUSet {
	var set topology.CPUSet
	for _, core := range cell.GetCores() {
		if s, err := topology.ParseCPUSet(core); err == nil {
			set.AddAll(s)
		}
	}
	return set
}

// memTotal finds MemTotal, in MiB, in /proc/meminfo or a node's meminfo.
func memTotal(meminfo string) uint64 { return meminfoMiB(meminfo, "MemTotal:") }

// meminfoMiB returns the amount that follows a label in meminfo, or 0.
func meminfoMiB(meminfo, label string) uint64 {
	for line := range strings.Lines(meminfo) {
		_, rest, ok := strings.Cut(line, label)
		if !ok {
			continue
		}
		fields := strings.Fields(rest)
		if len(fields) == 0 {
			return 0
		}
		n, err := strconv.ParseUint(fields[0], 10, 64)
		if err != nil {
			return 0
		}
		return n / 1024
	}
	return 0
}

// readHugepages returns the configured pages by ascending size.
func readHugepages(t tree, dir string) []*berthv1.Hugepages {
	var pages []*berthv1.Hugepages
	for _, name := range t.names(dir) {
		text, ok := strings.CutPrefix(name, "hugepages-")
		size, err := strconv.ParseUint(strings.TrimSuffix(text, "kB"), 10, 32)
		n := t.count(path.Join(dir, name, "nr_hugepages"))
		if ok && err == nil && size > 0 && n > 0 {
			pages = append(pages, &berthv1.Hugepages{SizeKib: size, Count: n})
		}
	}
	slices.SortFunc(pages, func(a, b *berthv1.Hugepages) int { return int(a.GetSizeKib()) - int(b.GetSizeKib()) })
	return pages
}

// readCaches returns the caches that several cores share. Private caches do not affect placement.
func readCaches(t tree, c *cpus, cores []topology.CPUSet) (caches []*berthv1.Cache) {
	covered := map[int]topology.CPUSet{} // by cache index
	for _, core := range cores {
		cpu := core.First()
		dir := fmt.Sprintf("%s/cpu%d/cache", cpuDir, cpu)
		for _, n := range t.numbered(dir, "index") {
			if covered[n].Contains(cpu) {
				continue
			}
			index := dir + "/index" + strconv.Itoa(n)
			shared, _ := t.cpus(index+"/shared_cpu_list", index+"/shared_cpu_map")
			if shared = shared.Intersect(c.online); c.core[cpu].ContainsAll(shared) {
				continue
			}
			covered[n] = covered[n].Union(shared)
			caches = append(caches, &berthv1.Cache{
				Level: uint32(t.count(index + "/level")), Type: strings.ToLower(t.text(index + "/type")),
				SizeKib: parseSize(t.text(index + "/size")), Cpus: shared.String(),
			})
		}
	}
	return caches
}

// parseSize reads "32768K" or "1M" as KiB.
func parseSize(s string) uint64 {
	unit := uint64(1)
	if text, ok := strings.CutSuffix(s, "M"); ok {
		s, unit = text, 1024
	}
	n, err := strconv.ParseUint(strings.TrimSuffix(s, "K"), 10, 32)
	if err != nil {
		return 0
	}
	return n * unit
}
