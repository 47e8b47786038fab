package scheduler

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// A standby instance is granted one in standbyCPUShare of its millicores and, if it can be paged
// out, one in standbyMemoryShare of its memory.
const (
	standbyCPUShare    = 20
	standbyMemoryShare = 10
)

// GroupSize returns a group's number of instances, including those on standby.
func GroupSize(job *berthv1.Job, g *berthv1.Group) int { return GroupCount(g) + int(job.StandbyOf(g)) }

// Reduce replaces the grant of an allocation of group g with that of a standby instance. The
// instance releases its exclusive cores and keeps its hugepages, devices, ports and disk. Resize
// restores the full grant. An error is a *Misfit, and leaves the fleet unchanged.
// The released memory is reserved from the node's swap. It is not released if that is used up, or if the task has
// hugepages or a VFIO device. Swap on zram occupies memory that the scheduler does not count, so the operator must
// reserve it on the agent.
func (f *Fleet) Reduce(g *berthv1.Group, a *berthv1.Alloc) (*berthv1.Assignment, error) {
	if _, ok := f.slots[a.GetNodeId()]; !ok {
		return nil, misfit(NodeGone, "node_id", "node %q not found", a.GetNodeId())
	}
	to := f.standbyGrant(g, a)
	if err := f.checkRegrant(a, to); err != nil { // fails on a node that has shrunk
		return nil, misfitOf(err)
	}
	f.swapGrant(a, to)
	return to, nil
}

// standbyGrant returns the grant that Reduce applies. The allocation may already have a reduced grant.
func (f *Fleet) standbyGrant(g *berthv1.Group, a *berthv1.Alloc) *berthv1.Assignment {
	slot, full := f.slots[a.GetNodeId()], a.GetAssignment()
	if a.Reduced() {
		full = proto.CloneOf(full)
		full.Tasks, full.Standby = full.ActiveTasks(), nil
	}
	f.release(slot, a.GetAssignment())
	defer f.hold(slot, a.GetAssignment())
	return reduced(g, full, f.nodes[slot].usage)
}

// checkRegrant returns an error unless a grant fits an allocation's node in place of its current one.
func (f *Fleet) checkRegrant(a *berthv1.Alloc, to *berthv1.Assignment) error {
	slot := f.slots[a.GetNodeId()]
	grant, err := GrantOf(to)
	if err != nil {
		return err
	}
	f.release(slot, a.GetAssignment())
	defer f.hold(slot, a.GetAssignment())
	if err := f.nodes[slot].usage.Add(&grant); err != nil {
		return err
	}
	f.nodes[slot].usage.Remove(&grant)
	return nil
}

// milliOf returns the shared and exclusive CPU of a valid grant in millicores.
func milliOf(c *berthv1.CellGrant) uint64 {
	exclusive, _ := topology.ParseCPUSet(c.GetCpus())
	return uint64(c.GetCpuMilli()) + 1000*uint64(exclusive.Count())
}

// reduced returns the standby form of a grant. u must not include the grant.
func reduced(g *berthv1.Group, full *berthv1.Assignment, u *topology.Usage) *berthv1.Assignment {
	to := proto.CloneOf(full)
	to.Standby = &berthv1.StandbyGrant{ActiveTasks: full.GetTasks()}
	for _, task := range to.GetTasks() {
		freed := uint64(0)
		for _, c := range task.GetCells() {
			c.Cpus, c.CpuMilli = "", uint32(fraction(milliOf(c), standbyCPUShare))
			freed += c.GetMemoryMib() - fraction(c.GetMemoryMib(), standbyMemoryShare)
		}
		switch {
		case locksMemory(g, task):
			to.Standby.MemoryKeptReason = fmt.Sprintf("the memory of task %s is locked for a VFIO device", task.GetTask())
		case slices.ContainsFunc(task.GetCells(), func(c *berthv1.CellGrant) bool { return len(c.GetHugepages()) > 0 }):
			to.Standby.MemoryKeptReason = fmt.Sprintf("task %s uses hugepages, which cannot be paged out", task.GetTask())
		case u.Machine().SwapMiB == 0:
			to.Standby.MemoryKeptReason = "the node has no swap"
		case to.GetStandby().GetSwapMib()+freed > u.FreeSwap():
			to.Standby.MemoryKeptReason = "the node's swap is reserved for other standby instances"
		default:
			to.Standby.SwapMib += freed
			for _, c := range task.GetCells() {
				c.MemoryMib = fraction(c.GetMemoryMib(), standbyMemoryShare)
			}
		}
	}
	return to
}

// fraction returns n divided by share, rounded up.
func fraction(n, share uint64) uint64 { return (n + share - 1) / share }

// locksMemory reports whether a task takes a device through VFIO, which pins its memory.
func locksMemory(g *berthv1.Group, grant *berthv1.TaskGrant) bool {
	return len(grant.GetDevices()) > 0 && slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool {
		return t.GetName() == grant.GetTask() && (t.UsesVFIO() || slices.ContainsFunc(t.GetResources().GetDevices(), (*berthv1.DeviceAsk).GetVfio))
	})
}

// activeGrant returns the grant that a standby instance had before its reduction, without the
// exclusive cores that others have taken since. Any other grant is returned unchanged.
func activeGrant(a *berthv1.Assignment, u *topology.Usage) *berthv1.Assignment {
	if a.GetStandby() == nil {
		return a
	}
	full := proto.CloneOf(a)
	full.Tasks, full.Standby = full.ActiveTasks(), nil
	var free topology.CPUSet
	for i := range u.Machine().Cells {
		free.AddAll(u.FreeThreads(i))
	}
	for _, task := range full.GetTasks() {
		taken := slices.ContainsFunc(task.GetCells(), func(c *berthv1.CellGrant) bool {
			cpus, err := topology.ParseCPUSet(c.GetCpus())
			return err != nil || !free.ContainsAll(cpus)
		})
		for _, c := range task.GetCells() {
			if taken {
				c.Cpus = ""
			}
		}
	}
	return full
}

// standbyFailure returns why a node's driver cannot put tasks on standby, or "".
func standbyFailure(n *berthv1.Node, name string) string {
	for _, d := range n.GetDrivers() {
		if d.GetName() == name && !slices.Contains(d.GetCapabilities(), berthv1.CapabilityStandby) {
			return "driver " + name + " does not support standby instances"
		}
	}
	return ""
}
