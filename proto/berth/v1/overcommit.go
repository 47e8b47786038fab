package berthv1

import "slices"

// MemoryOvercommitLevel is the feature level of agents that can run VMs with overcommitted memory.
const MemoryOvercommitLevel = 5

// OvercommitObstacle returns why a task of the group reserves all its memory whatever its pool's
// vm_memory_ratio, or "".
func (g *Group) OvercommitObstacle(t *Task) string {
	r, config := t.GetResources(), t.GetConfig().GetFields()
	switch {
	case !t.HasVirtualCPUs():
		return "it is not a VM"
	case len(r.GetHugepages()) > 0:
		return "it uses hugepages"
	case len(r.GetDevices()) > 0:
		return "a passthrough device locks its memory"
	case r.GetCores() > 0 || g.GetWholeNode() || g.GetTopology().confinesMemory():
		return "it is pinned to cores or NUMA cells"
	case len(t.GetVolumeMounts()) > 0 || config["memory"].GetStructValue().GetFields()["shared"].GetBoolValue():
		return "it shares its memory with a process on the host"
	case g.GetBestEffort() || g.GetScaling().GetStandby() > 0:
		return "its group is best-effort or has standby instances"
	case g.GetTimeShare() != nil: // it lends the same memory to the other side
		return "its group takes part in a time share"
	case !config["balloon"].GetBoolValue():
		return "it has no balloon"
	}
	return ""
}

// confinesMemory reports whether the policy guarantees NUMA locality, rather than only preferring it.
func (x *TopologyPolicy) confinesMemory() bool {
	return x.GetCells() > 0 || !slices.Contains([]string{"", "none", "best-effort", "prefer"}, x.GetPolicy())
}

// OvercommittedMiB returns the memory that the tasks may use in addition to what they have reserved.
func (x *Assignment) OvercommittedMiB() (mib uint64) {
	for _, t := range x.GetTasks() {
		mib += t.GetOvercommittedMib()
	}
	return mib
}

// ReservedMiB returns the task's memory in all cells, without hugepages.
func (x *TaskGrant) ReservedMiB() (mib uint64) {
	for _, c := range x.GetCells() {
		mib += c.GetMemoryMib()
	}
	return mib
}
