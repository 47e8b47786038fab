package scheduler

import (
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Stop replaces an allocation's grant with that of a stopped VM, which keeps only its disk space,
// ports, addresses and volumes. Resize grants the rest again. An error is a *Misfit, and leaves
// the fleet unchanged.
func (f *Fleet) Stop(a *berthv1.Alloc) (*berthv1.Assignment, error) {
	if _, ok := f.slots[a.GetNodeId()]; !ok {
		return nil, misfit(NodeGone, "node_id", "node %q not found", a.GetNodeId())
	}
	to := proto.CloneOf(a.GetAssignment())
	to.Stopped, to.WholeNode, to.BestEffort, to.Standby = true, false, nil, nil
	for _, t := range to.GetTasks() {
		t.Cells, t.Devices, t.OvercommittedMib = nil, nil, 0
	}
	f.swapGrant(a, to)
	return to, nil
}

// StopRefuses returns why a node cannot keep the VMs of a group stopped, or "".
func StopRefuses(n *berthv1.Node, g *berthv1.Group) string {
	for _, name := range stoppableDrivers(g) {
		if why := stopFailure(n, name); why != "" {
			return why
		}
	}
	return ""
}

func stoppableDrivers(g *berthv1.Group) (names []string) {
	for _, t := range g.GetTasks() {
		if t.CanStop() {
			names = append(names, t.GetDriver())
		}
	}
	return names
}

func stopFailure(n *berthv1.Node, name string) string {
	for _, d := range n.GetDrivers() {
		if d.GetName() == name && slices.Contains(d.GetCapabilities(), berthv1.CapabilityStopped) {
			return ""
		}
	}
	return "driver " + name + " is too old to keep a VM stopped"
}
