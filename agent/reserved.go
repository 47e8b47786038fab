package agent

import (
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

const (
	// defaultReservedMiB is reserved for the kernel, the agent and the engines, and again for a server.
	defaultReservedMiB = 1024
	// smallHostShare limits each of those to one part in this many of a small host's memory.
	smallHostShare = 8
)

// offeredHardware returns the hardware with the host's reservations. ports are those in use on the host,
// which reveal a server in another process.
func (a *Agent) offeredHardware(ports []*berthv1.HostPort) *berthv1.Hardware {
	hw, r := proto.CloneOf(a.hardware), a.cfg.Reserved
	if r.DefaultMemory {
		hasServer := slices.ContainsFunc(ports, func(p *berthv1.HostPort) bool { return slices.Contains(a.cfg.ServerPorts, p.GetPort()) })
		r.MemoryMiB = defaultReservation(hw, hasServer)
	}
	r.MemoryMiB += a.ceph.ReservedMiB()
	reserve(hw, r)
	return hw
}

// defaultReservation returns the memory for the host and its daemons. Hugepages are of no use to them.
func defaultReservation(hw *berthv1.Hardware, hasServer bool) uint64 {
	var total uint64
	for _, c := range hw.GetCells() {
		total += c.GetMemoryMib() - min(c.GetMemoryMib(), c.GetReservedMemoryMib())
	}
	mib := min(defaultReservedMiB, total/smallHostShare)
	if hasServer {
		return 2 * mib
	}
	return mib
}

// reserve marks the resources in r as reserved for the host. CPUs are reserved in their cells, and
// memory is spread over the cells in proportion to their size.
func reserve(hw *berthv1.Hardware, r Reserved) {
	reserved, _ := topology.ParseCPUSet(r.CPUs) // already validated
	var total uint64
	for _, c := range hw.GetCells() {
		total += c.GetMemoryMib()
	}
	remaining := r.MemoryMiB
	for i, c := range hw.GetCells() {
		var cpus topology.CPUSet
		for _, core := range c.GetCores() {
			if set, err := topology.ParseCPUSet(core); err == nil {
				cpus.AddAll(set)
			}
		}
		c.ReservedCpus = cpus.Intersect(reserved).String()
		part := remaining
		if total > 0 && i < len(hw.GetCells())-1 {
			part = min(remaining, r.MemoryMiB*c.GetMemoryMib()/total)
		}
		c.ReservedMemoryMib = min(c.GetMemoryMib(), c.GetReservedMemoryMib()+part)
		remaining -= part
	}
	hw.DiskMib -= min(hw.DiskMib, r.DiskMiB)
}
