package drivers

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// CapBestEffort is the capability of an Updater that honours Task.BestEffort in Start and Update.
const CapBestEffort Capability = berthv1.CapabilityBestEffort

// BestEffort describes a task that runs on capacity which other tasks have reserved. The task gets
// CPU time and I/O only when they do not need it. Task.Grant has no cells, and the memory limit
// follows from Task.Resources. An Update without BestEffort restores the normal priority, so that a
// task that is about to be killed exits quickly.
type BestEffort struct {
	// CPUMaxMilli throttles the task, in addition to its own quota. 0 means no limit.
	CPUMaxMilli uint32
}
