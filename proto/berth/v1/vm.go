package berthv1

// Values of VMInfo.State. VMRunning and VMStopped are also those of VM.Power.
const (
	VMImporting = "importing"
	VMCreating  = "creating"
	VMRestoring = "restoring"
	VMWaiting   = "waiting"
	VMStarting  = "starting"
	VMRunning   = "running"
	VMPaused    = "paused"
	VMSuspended = "suspended"
	VMMigrating = "migrating"
	VMStopping  = "stopping"
	VMStopped   = "stopped"
	VMFailed    = "failed"
	VMDeleting  = "deleting"
	VMUnknown   = "unknown"
)

// Disk returns the VM's disk block with a name, or nil.
func (x *VM) Disk(name string) *VMDisk {
	for _, d := range x.GetDisks() {
		if d.GetName() == name {
			return d
		}
	}
	return nil
}

// Disk returns the disk with a name if the VM owns it, or nil.
func (x *VMResolved) Disk(name string) *VMOwnedDisk {
	for _, d := range x.GetDisks() {
		if d.GetName() == name {
			return d
		}
	}
	return nil
}
