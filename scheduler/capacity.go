package scheduler

import (
	"fmt"
	"maps"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// fleetCapacity caches the total capacity of the ready nodes.
type fleetCapacity struct {
	seen     uint64
	machines []*topology.Machine // by slot; nil if the node is not counted
	total    Use
	// coreThreads is the maximum number of threads per core seen on any node so far.
	coreThreads int
}

// Capacity returns the total resources of the ready nodes, in the units of quotas. Allocs is 0.
func (f *Fleet) Capacity() Use {
	total := f.refreshCapacity().total
	total.DevicesMilli = maps.Clone(total.DevicesMilli)
	return total
}

func (f *Fleet) refreshCapacity() *fleetCapacity {
	c := &f.capacity
	c.machines = resize(c.machines, len(f.nodes))
	f.catchUp(&c.seen, func(slot int32) {
		var m *topology.Machine
		if n := &f.nodes[slot]; n.node != nil && n.node.GetStatus() == berthv1.Node_ready {
			m = n.usage.Machine()
		}
		if old := c.machines[slot]; old != nil {
			use := useOfMachine(old)
			c.total.sub(&use)
		}
		if c.machines[slot] = m; m != nil {
			c.total.Add(useOfMachine(m))
			for i := range m.Cells {
				c.coreThreads = max(c.coreThreads, m.Cells[i].MostCoreThreads)
			}
		}
	})
	return c
}

func useOfMachine(m *topology.Machine) Use {
	u := Use{DiskMiB: m.DiskMiB}
	for i := range m.Cells {
		u.CPUMilli += uint64(m.Cells[i].Threads) * 1000
		u.MemoryMiB += m.Cells[i].MemoryMiB
		for _, h := range m.Cells[i].Hugepages {
			u.MemoryMiB += h.SizeKiB * h.Count / 1024
		}
	}
	for i := range m.Devices {
		if m.Devices[i].Healthy {
			u.addShare(m.Devices[i].Kind, topology.WholeDevice, m.Devices[i].GPUMilli)
		}
	}
	return u
}

// Free returns a node's free resources, in the units of quotas. Allocs is 0. An instance fits only
// if the result covers Group.LeastUse, apart from overcommitted memory.
func (f *Fleet) Free(nodeID string) Use {
	slot, ok := f.slots[nodeID]
	if !ok {
		return Use{}
	}
	u := f.nodes[slot].usage
	free := Use{CPUMilli: u.Sum().Milli, MemoryMiB: u.Sum().Memory + u.SumHugeMiB(), DiskMiB: u.FreeDisk()}
	for i := range u.Machine().Devices {
		d := &u.Machine().Devices[i]
		free.addShare(d.Kind, u.FreeDevice(i), d.GPUMilli)
	}
	return free
}

// Shape returns a key that is equal for groups with the same static checks, resource needs and locality.
// It does not cover constraints between instances, such as distinct_hosts.
func (g *Group) Shape() string {
	return fmt.Sprintf("%q %q %v %t", g.checks.key, g.shape.Key, g.locality, g.patience > 0)
}

// CanEverFit reports whether a job could start if the available nodes were empty and no quota
// were in use. It tests all asks of a gang, and otherwise one instance of the first ask.
func (f *Fleet) CanEverFit(asks []*Ask) bool {
	if asks = minimalAsks(asks); len(asks) == 0 {
		return true
	}
	if demand := demandOf(asks); !f.quotas.couldCover(asks[0].Group.Key.Namespace, &demand) {
		return false
	}
	empty := f.emptyCopy()
	return empty.fitsSomewhere(asks)
}

// emptyFleet is a copy of a fleet's nodes without allocations.
type emptyFleet struct {
	*Fleet
	seen uint64
	ids  []string // node IDs, by slot in the original fleet
}

// emptyCopy returns an up-to-date copy of the fleet without allocations. The copy is created on
// first use.
func (f *Fleet) emptyCopy() *Fleet {
	e := &f.empty
	if e.Fleet == nil {
		e.Fleet = NewFleet()
	}
	e.strategy, e.reserved, e.ids = f.strategy, f.reserved, resize(e.ids, len(f.nodes))
	f.catchUp(&e.seen, func(slot int32) {
		n := f.nodes[slot].node
		if old := e.ids[slot]; old != "" && f.Slot(old) == noSlot {
			e.RemoveNode(old)
		}
		if e.ids[slot] = n.GetId(); n != nil {
			_, _ = e.UpsertNode(n) // an invalid node has no capacity, as in the original fleet
		}
	})
	return e.Fleet
}
