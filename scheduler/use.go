package scheduler

import (
	"cmp"
	"maps"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/constraint"
	"github.com/berthd/berth/scheduler/topology"
)

// Use is an amount of resources in the units of quotas. CPU is in millicores, and an exclusive
// core counts all its threads. Memory includes hugepages and overcommitted memory. Devices are in
// milli-devices, by kind.
type Use struct {
	CPUMilli, MemoryMiB, DiskMiB, Allocs uint64
	DevicesMilli                         map[string]uint64
	// BestEffortMilli and BestEffortMiB are not included in CPUMilli and MemoryMiB.
	BestEffortMilli, BestEffortMiB uint64
}

// UseOf returns the usage of an assignment.
func UseOf(a *berthv1.Assignment) Use {
	u := Use{Allocs: 1, DiskMiB: a.GetDiskMib(), BestEffortMilli: uint64(a.GetBestEffort().GetCpuMilli()), BestEffortMiB: a.GetBestEffort().GetMemoryMib()}
	for _, task := range a.GetTasks() {
		u.MemoryMiB += task.GetOvercommittedMib()
		for _, c := range task.GetCells() {
			u.CPUMilli += uint64(c.GetCpuMilli())
			u.MemoryMiB += c.GetMemoryMib()
			if c.GetCpus() != "" {
				if cpus, err := topology.ParseCPUSet(c.GetCpus()); err == nil {
					u.CPUMilli += uint64(cpus.Count()) * 1000
				}
			}
			for _, h := range c.GetHugepages() {
				u.MemoryMiB += h.GetSizeKib() * h.GetCount() / 1024
			}
		}
		for _, d := range task.GetDevices() {
			u.addShare(d.GetKind(), d.GetShareMilli(), d.GetGpuMilli())
		}
	}
	return u
}

// useOfGrant returns the usage of a grant.
func useOfGrant(m *topology.Machine, g *topology.Grant) Use {
	u := Use{Allocs: 1, DiskMiB: g.DiskMiB, BestEffortMilli: g.BestEffort.Milli, BestEffortMiB: g.BestEffort.MemoryMiB}
	for i := range g.Cells {
		c := &g.Cells[i]
		u.CPUMilli += uint64(c.CPUMilli) + uint64(c.CPUs.Count())*1000
		u.MemoryMiB += c.MemoryMiB
		for _, h := range c.Hugepages {
			u.MemoryMiB += h.SizeKiB * h.Count / 1024
		}
	}
	for i := range g.Devices {
		if k := m.DeviceIndex(g.Devices[i].ID); k >= 0 {
			u.addShare(m.Devices[k].Kind, g.Devices[i].ShareMilli, m.Devices[k].GPUMilli)
		}
	}
	return u
}

// addShare adds a share of a device, which for a MIG instance is also a fraction of a GPU.
func (u *Use) addShare(kind string, share, gpuMilli uint32) {
	if u.addDevice(kind, uint64(share)); share > 0 && gpuMilli > 0 {
		u.addDevice("gpu", uint64(gpuMilli))
	}
}

func (u *Use) addDevice(kind string, n uint64) {
	if u.DevicesMilli == nil {
		u.DevicesMilli = map[string]uint64{}
	}
	u.DevicesMilli[kind] += n
}

// Add adds o to u.
func (u *Use) Add(o Use) {
	u.CPUMilli, u.MemoryMiB, u.DiskMiB, u.Allocs = u.CPUMilli+o.CPUMilli, u.MemoryMiB+o.MemoryMiB, u.DiskMiB+o.DiskMiB, u.Allocs+o.Allocs
	u.BestEffortMilli, u.BestEffortMiB = u.BestEffortMilli+o.BestEffortMilli, u.BestEffortMiB+o.BestEffortMiB
	for kind, n := range o.DevicesMilli {
		u.addDevice(kind, n)
	}
}

// sub reverts Add.
func (u *Use) sub(o *Use) {
	u.CPUMilli, u.MemoryMiB, u.DiskMiB, u.Allocs = u.CPUMilli-o.CPUMilli, u.MemoryMiB-o.MemoryMiB, u.DiskMiB-o.DiskMiB, u.Allocs-o.Allocs
	u.BestEffortMilli, u.BestEffortMiB = u.BestEffortMilli-o.BestEffortMilli, u.BestEffortMiB-o.BestEffortMiB
	for kind, n := range o.DevicesMilli {
		if u.DevicesMilli[kind] -= n; u.DevicesMilli[kind] == 0 {
			delete(u.DevicesMilli, kind)
		}
	}
}

// minus returns u minus o, with no resource below 0.
func (u *Use) minus(o *Use) Use {
	rest := Use{CPUMilli: saturatingSub(u.CPUMilli, o.CPUMilli), MemoryMiB: saturatingSub(u.MemoryMiB, o.MemoryMiB),
		DiskMiB: saturatingSub(u.DiskMiB, o.DiskMiB), Allocs: saturatingSub(u.Allocs, o.Allocs),
		BestEffortMilli: saturatingSub(u.BestEffortMilli, o.BestEffortMilli), BestEffortMiB: saturatingSub(u.BestEffortMiB, o.BestEffortMiB)}
	for kind, n := range u.DevicesMilli {
		rest.addDevice(kind, saturatingSub(n, o.DevicesMilli[kind]))
	}
	return rest
}

// overlaps reports whether u and o have a positive amount of the same resource.
func (u *Use) overlaps(o *Use) bool {
	for kind, n := range u.DevicesMilli {
		if min(n, o.DevicesMilli[kind]) > 0 {
			return true
		}
	}
	return min(u.CPUMilli, o.CPUMilli) > 0 || min(u.MemoryMiB, o.MemoryMiB) > 0 || min(u.DiskMiB, o.DiskMiB) > 0 || min(u.Allocs, o.Allocs) > 0 ||
		min(u.BestEffortMilli, o.BestEffortMilli) > 0 || min(u.BestEffortMiB, o.BestEffortMiB) > 0
}

func (u *Use) empty() bool { return !u.overlaps(u) }

// times returns n times u.
func (u *Use) times(n uint64) Use {
	out := Use{CPUMilli: u.CPUMilli * n, MemoryMiB: u.MemoryMiB * n, DiskMiB: u.DiskMiB * n, Allocs: u.Allocs * n,
		BestEffortMilli: u.BestEffortMilli * n, BestEffortMiB: u.BestEffortMiB * n}
	for kind, share := range u.DevicesMilli {
		out.addDevice(kind, share*n)
	}
	return out
}

// Quota returns the usage as a Quota message.
func (u *Use) Quota() *berthv1.Quota {
	return &berthv1.Quota{CpuMilli: u.CPUMilli, MemoryMib: u.MemoryMiB, DiskMib: u.DiskMiB, Allocs: u.Allocs, DevicesMilli: maps.Clone(u.DevicesMilli),
		BestEffortCpuMilli: u.BestEffortMilli, BestEffortMemoryMib: u.BestEffortMiB}
}

// Emptiest returns the IDs of the ready, eligible nodes in a pool that meet the constraints. An
// empty pool name selects the default pool. The nodes are sorted by number of allocations, then by
// granted CPU, granted memory and name.
func Emptiest(nodes []*berthv1.Node, pool string, constraints []*berthv1.Constraint, granted func(nodeID string) Use) ([]string, error) {
	s := staticChecks{pool: cmp.Or(pool, defaultPool)}
	for _, c := range constraints {
		compiled, err := constraint.Compile(c.GetAttribute(), c.GetOperator(), c.GetValue())
		if err != nil {
			return nil, err
		}
		s.constraints = append(s.constraints, compiled)
	}
	s.tolerations = []toleration{{exists: true}} // ignore taints: the jobs that use the nodes have their own tolerations
	type candidate struct {
		node *berthv1.Node
		use  Use
	}
	var found []candidate
	for _, n := range nodes {
		if s.ok(n, nil) {
			found = append(found, candidate{n, granted(n.GetId())})
		}
	}
	slices.SortFunc(found, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.use.Allocs, b.use.Allocs), cmp.Compare(a.use.CPUMilli, b.use.CPUMilli), cmp.Compare(a.use.MemoryMiB, b.use.MemoryMiB),
			cmp.Compare(a.node.GetName(), b.node.GetName()), cmp.Compare(a.node.GetId(), b.node.GetId()))
	})
	ids := make([]string, len(found))
	for i := range found {
		ids[i] = found[i].node.GetId()
	}
	return ids, nil
}
