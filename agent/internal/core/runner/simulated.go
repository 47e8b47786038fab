package runner

import (
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// unpinSimulated removes the CPUs, cells and hugepages of simulated hardware from a task, because the kernel
// would reject them. The task's environment still shows the simulated grant.
func (s *spec) unpinSimulated(t *drivers.Task) {
	if s.node.GetHardware().GetSimulated() == "" {
		return
	}
	merged := &berthv1.CellGrant{CpuMilli: 1000 * t.Resources.GetCores()}
	for _, c := range t.Grant.GetCells() {
		merged.CpuMilli += c.GetCpuMilli()
		merged.MemoryMib += c.GetMemoryMib()
	}
	t.Grant, t.SharedCPUs = proto.CloneOf(t.Grant), ""
	t.Grant.Cells = []*berthv1.CellGrant{merged}
}
