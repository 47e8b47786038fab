package fit

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// Builder builds the assignments of one request. Instances in cells with the same ID share
// protobuf messages, so callers must not modify the assignments.
type Builder struct {
	Request *Request
	byCell  map[int][]*berthv1.TaskGrant
	whole   map[int]*berthv1.Assignment
}

// Build converts a choice to an assignment, for a node with the given hardware and address.
func (s *Builder) Build(c *Choice, m *topology.Machine, address string) *berthv1.Assignment {
	if c.Cell < 0 {
		return &berthv1.Assignment{Tasks: s.exact(c), Ports: s.ports(c, address), DiskMib: s.Request.DiskMiB, WholeNode: s.Request.WholeNode, Volumes: s.Request.Volumes,
			BestEffort: s.Request.bestEffortGrant(), Stopped: s.Request.Stopped}
	}
	if len(s.Request.Ports) > 0 {
		return &berthv1.Assignment{Tasks: s.inCell(m.Cells[c.Cell].ID), Ports: s.ports(c, address), DiskMib: s.Request.DiskMiB, WholeNode: s.Request.WholeNode, Volumes: s.Request.Volumes}
	}
	id := int(m.Cells[c.Cell].ID)
	a := s.whole[id]
	if a == nil {
		if s.whole == nil {
			s.whole = map[int]*berthv1.Assignment{}
		}
		a = &berthv1.Assignment{Tasks: s.inCell(m.Cells[c.Cell].ID), DiskMib: s.Request.DiskMiB, WholeNode: s.Request.WholeNode, Volumes: s.Request.Volumes}
		s.whole[id] = a
	}
	return a
}

// inCell returns the task grants for a request of only shared CPU and memory in one cell.
func (s *Builder) inCell(id uint32) []*berthv1.TaskGrant {
	if tasks, ok := s.byCell[int(id)]; ok {
		return tasks
	}
	tasks := make([]*berthv1.TaskGrant, len(s.Request.Tasks))
	for i := range s.Request.Tasks {
		t := &s.Request.Tasks[i]
		tasks[i] = &berthv1.TaskGrant{Task: t.name, OvercommittedMib: t.overcommitted, Cells: []*berthv1.CellGrant{
			{Cell: id, CpuMilli: uint32(t.Milli), MemoryMib: t.Memory},
		}}
	}
	if s.byCell == nil {
		s.byCell = map[int][]*berthv1.TaskGrant{}
	}
	s.byCell[int(id)] = tasks
	return tasks
}

// exact returns the task grants of a choice.
func (s *Builder) exact(c *Choice) []*berthv1.TaskGrant {
	tasks := make([]*berthv1.TaskGrant, len(c.Tasks))
	for i := range c.Tasks {
		t := &berthv1.TaskGrant{Task: s.Request.Tasks[i].name, OvercommittedMib: s.Request.Tasks[i].overcommitted}
		for k := range c.Tasks[i].Cells {
			if cell := cellGrant(&c.Tasks[i].Cells[k]); cell != nil {
				t.Cells = append(t.Cells, cell)
			}
		}
		for _, d := range c.Tasks[i].Devices {
			t.Devices = append(t.Devices, &berthv1.DeviceGrant{Kind: d.Kind, Id: d.Id, ShareMilli: d.Share, GpuMilli: d.GPUMilli})
		}
		tasks[i] = t
	}
	return tasks
}

// cellGrant converts a cell grant to its protobuf message. It returns nil if the grant is empty.
func cellGrant(g *topology.CellGrant) *berthv1.CellGrant {
	if g.CPUs.Empty() && g.CPUMilli == 0 && g.MemoryMiB == 0 && len(g.Hugepages) == 0 {
		return nil
	}
	out := &berthv1.CellGrant{Cell: g.Cell, Cpus: g.CPUs.String(), CpuMilli: g.CPUMilli, MemoryMib: g.MemoryMiB}
	for _, h := range g.Hugepages {
		out.Hugepages = append(out.Hugepages, &berthv1.Hugepages{SizeKib: h.SizeKiB, Count: h.Count})
	}
	return out
}

// ports returns the port grants of a choice.
func (s *Builder) ports(c *Choice, address string) []*berthv1.PortGrant {
	if len(c.Ports) == 0 {
		return nil
	}
	out := make([]*berthv1.PortGrant, len(c.Ports))
	for i, p := range c.Ports {
		out[i] = s.Request.Ports[i].ToGrant(uint32(p), address)
	}
	return out
}
