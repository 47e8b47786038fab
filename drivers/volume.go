package drivers

import "context"

// CapVolumes is the capability of a VolumeUser.
const CapVolumes Capability = "volumes"

// VolumeUser operates on the Volumes of a running VM. The plugin protocol does not carry it. A
// Volume argument is matched by its Name. NotFound means that the VM does not have it attached.
type VolumeUser interface {
	// Quiesce calls do while the guest's file systems are frozen, and thaws them afterwards. It
	// also calls do if the guest has no agent, so that the disks are only crash-consistent. With
	// pause, the VM does no I/O at all meanwhile.
	Quiesce(ctx context.Context, id string, pause bool, do func() error) error
	// UpdateVolume applies a volume's I/O limits, and grows it to its size. It never shrinks one.
	UpdateVolume(ctx context.Context, id string, v Volume) error
	// MirrorVolume copies the attached volume to another of the same size. It returns when both are
	// equal. Later writes go to both, until SwitchVolume is called or the VM exits.
	MirrorVolume(ctx context.Context, id string, to Volume) error
	// SwitchVolume makes the VM use only the given copy, and closes the other. It finishes an
	// incomplete mirror first. If the VM already uses the copy, SwitchVolume cancels any mirror.
	SwitchVolume(ctx context.Context, id string, to Volume) error
}

// VolumeSnapshotter is an optional extension of a VolumeUser that is a Snapshotter, for snapshots that include
// volumes. The plugin protocol does not carry it.
type VolumeSnapshotter interface {
	// SnapshotWith takes a snapshot of the VM's own disks at the instant at which it calls with.Take, and reports
	// whether there were any. It replaces a snapshot that has with.ID.
	SnapshotWith(ctx context.Context, id string, req *SnapshotRequest, with *SnapshotVolumes) (ownDisks bool, err error)
	// RevertWith powers the VM off, calls replace, and boots the VM unless it was stopped. With ownDisks, it also
	// reverts those to the named snapshot. After a crash, it does so if and only if commit has been written.
	// The VM boots without the removed devices. The next Update plugs in those that the task still has.
	RevertWith(ctx context.Context, id, name string, ownDisks bool, removed Devices, commit *Commit, replace func() error) error
	// RestoreWith is like RevertWith, but replaces the VM's own disks and state as Copier.RestoreDisks does.
	RestoreWith(ctx context.Context, id string, disks []DiskLayers, commit *Commit, replace func() error) error
	// SnapshotParts describes the results of Snapshots, by name.
	SnapshotParts(ctx context.Context, id string) (map[string]SnapshotPart, error)
}

// VolumeResumer is an optional extension of a VolumeSnapshotter that supports SnapshotVolumes.MemoryFile.
type VolumeResumer interface {
	// ResumeWith is like RevertWith, but a VM that is not stopped continues from the memory in the file. It changes
	// nothing if the VM's hardware, without the removed devices, differs from that of the memory.
	ResumeWith(ctx context.Context, id, name, memoryFile string, ownDisks bool, removed Devices, commit *Commit, replace func() error) error
}

// Qcow2User is an optional extension of a VolumeUser, for volumes whose Blockdev is a qcow2 image. The methods wait while
// the VM's disks are being copied. They do nothing if the VM has no process, because the caller can then change the image.
type Qcow2User interface {
	// SnapshotVolume takes an internal snapshot, unless the image has the tag. It freezes the guest as Quiesce does.
	SnapshotVolume(ctx context.Context, id string, v Volume, tag string) error
	// DeleteVolumeSnapshot deletes an internal snapshot, if the image has the tag.
	DeleteVolumeSnapshot(ctx context.Context, id string, v Volume, tag string) error
}

// Devices names some of a VM's disks and network interfaces.
type Devices struct{ Disks, NICs []string }

// Commit is the record whose creation decides that an operation on a VM's own disks and its volumes takes effect.
type Commit struct {
	// File ends with Suffix once Write has succeeded. It survives a reboot.
	File   string `json:"file"`
	Suffix string `json:"suffix"`
	// Write is called after the VM has been powered off.
	Write func() error `json:"-"`
}

// StateFile returns the path at which a restore that could not call the driver, because the VM cannot start, leaves
// the backup's file of the kind FileState. The file exists only if the last such operation was a whole restore.
func (c *Commit) StateFile() string { return c.File + ".state" }

// SnapshotVolumes is the part of a snapshot that the pools take.
type SnapshotVolumes struct {
	ID string
	// Copies are empty files for the volumes of the same Name. A running VM fills them before it pauses.
	Copies []Volume
	// Qcow2 names the volumes in which the VM takes the internal snapshot Tag, before it calls Take.
	Qcow2 []string
	Tag   string
	// MemoryFile, unless empty, is an empty file to which the VM also saves its memory.
	MemoryFile string
	// Take snapshots the volumes while the VM does no I/O. copied reports whether Copies equal their volumes.
	Take func(copied bool) error
}

// SnapshotPart is the part of a snapshot that is on a VM's own disks.
type SnapshotPart struct {
	// ID is SnapshotVolumes.ID, or empty if the snapshot has no volumes.
	ID string
	// Disks is empty if an earlier release took the snapshot.
	Disks []string
}
