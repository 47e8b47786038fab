package sim

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/scheduler/topology"
)

// load is a fleet's capacity and usage. Nodes with an invalid inventory have no capacity.
type load struct {
	Nodes      int     `json:"nodes"`
	EmptyNodes int     `json:"empty_nodes"`
	Allocs     int     `json:"allocs"`
	Milli      uint64  `json:"cpu_milli"`
	MilliUsed  uint64  `json:"cpu_milli_used"`
	MemoryMiB  uint64  `json:"memory_mib"`
	MemoryUsed uint64  `json:"memory_mib_used"`
	Devices    int     `json:"devices"`
	DevicesUse float64 `json:"devices_used"`
}

func loadOf(nodes []*berthv1.Node, allocs []*berthv1.Alloc) load {
	usage := map[string]*topology.Usage{}
	var machines scheduler.Machines // shared by identical nodes
	var usages topology.Slab
	var l load
	for _, n := range nodes {
		l.Nodes++
		machine, err := machines.Of(n)
		if err != nil {
			machine, _ = topology.NewMachine(topology.Machine{})
		}
		usage[n.GetId()] = usages.NewUsage(machine)
	}
	var grant topology.Grant
	for _, a := range allocs {
		if u := usage[a.GetNodeId()]; u != nil && a.HoldsGrant() && scheduler.GrantInto(&grant, a.GetAssignment()) == nil {
			u.Force(&grant)
			l.Allocs++
		}
	}
	for _, n := range nodes {
		u := usage[n.GetId()]
		if !u.Used() {
			l.EmptyNodes++
		}
		m := u.Machine()
		for i := range m.Cells {
			milli := uint64(m.Cells[i].Threads) * 1000
			l.Milli, l.MilliUsed = l.Milli+milli, l.MilliUsed+milli-min(u.FreeMilli(i), milli)
			l.MemoryMiB, l.MemoryUsed = l.MemoryMiB+m.Cells[i].MemoryMiB, l.MemoryUsed+m.Cells[i].MemoryMiB-u.FreeMemory(i)
		}
		for i := range m.Devices {
			if m.Devices[i].Healthy {
				l.Devices++
				l.DevicesUse += 1 - float64(u.FreeDevice(i))/topology.WholeDevice
			}
		}
	}
	return l
}
