package scheduler

import (
	"fmt"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// overcommittedThreads returns the CPU threads that a node needs for the group's largest VM, or 0 if
// the reservation already ensures them. VMs share threads with each other, but the virtual CPUs of
// one VM must be able to run concurrently.
func overcommittedThreads(group *berthv1.Group, ratio float64) (threads int) {
	for _, t := range group.GetTasks() {
		if milli := int(t.GetResources().GetCpuMilli()); ratio > 1 && milli > 1000 && t.HasVirtualCPUs() {
			threads = max(threads, (milli+999)/1000)
		}
	}
	return threads
}

// vmSizeFailure returns why a node is too small for a VM that needs the threads, or "".
func vmSizeFailure(n *berthv1.Node, threads int) string {
	if threads == 0 {
		return ""
	}
	found := 0
	for _, cell := range n.GetHardware().GetCells() {
		for _, core := range cell.GetCores() {
			cpus, _ := topology.ParseCPUSet(core) // a node with an invalid inventory accepts nothing
			if found += cpus.Count(); found >= threads {
				return ""
			}
		}
	}
	return fmt.Sprintf("node has fewer than the %d CPU threads that the VM requests", threads)
}
