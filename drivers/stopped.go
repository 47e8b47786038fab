package drivers

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// CapStopped is the capability of a VM driver that honours Task.Stopped. It requires CapObserve.
//
// Prepare creates the disks of a stopped task as usual, and Start runs no process. The task has
// not exited: its condition is berthv1.ConditionStopped, and snapshots and copies work on it. Stop
// waits for those until its timeout, and ends the task. The agent changes a VM's power state by
// restarting the task.
const CapStopped Capability = berthv1.CapabilityStopped
