package berthv1

// SnapshotsField is the field of TaskState.stays for a VM whose own disks have snapshots.
const SnapshotsField = "snapshots"
