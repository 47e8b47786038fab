package drivers

import (
	"context"
	"time"
)

// CapCopy is the capability of a Copier.
const CapCopy Capability = "copy"

// Copier exports a task's disks to files and restores them. The files are on the driver's host;
// the caller transfers them.
type Copier interface {
	// Copy writes a point-in-time copy of the task's disks to a directory while the task keeps
	// running. progress, if not nil, receives the bytes done and the total. After a failure the
	// caller cleans up the directory. Copy writes nothing there after it returns or after the next
	// Recover.
	Copy(ctx context.Context, id string, req *CopyRequest, progress func(done, total uint64)) (*Copy, error)
	// RestoreDisks replaces the named disks of a running task with copies and restarts the task.
	// Other disks are unchanged. A disk keeps at least the size that the task's config specifies.
	RestoreDisks(ctx context.Context, id string, disks []DiskLayers) error
	// JoinDisk merges a full copy of a disk and its incremental copies into one file. It needs no
	// task.
	JoinDisk(ctx context.Context, files []string, to string) error
}

// DiskUnpacker is an optional extension of Copier, for restoring a task that no longer exists. The
// plugin protocol does not carry it.
type DiskUnpacker interface {
	// UnpackDisks writes the files of a copy to the empty directory dir. A task that finds dir as
	// its disk directory starts with the disks and the identity of the task that was copied.
	UnpackDisks(ctx context.Context, files []DiskLayers, dir string) error
}

// DiskIdentifier is an optional extension of Copier, which distinguishes the backups of tasks that have
// had the same name. The plugin protocol does not carry it.
type DiskIdentifier interface {
	// DiskLineage returns a value that stays the same while a running task's disks are restarted,
	// updated, moved or restored, and that a task with new disks never shares.
	DiskLineage(ctx context.Context, id string) (string, error)
}

// FileKind classifies the files of a copy.
type FileKind string

// The kinds of files. Only CopyRequest's options add files other than FileDisk.
const (
	// FileDisk is a disk that the task has attached, or a file that describes the whole task.
	FileDisk FileKind = ""
	// FileDetached is a disk that was removed from the task's config, but is still kept.
	FileDetached FileKind = "detached"
	// FileSnapshot is the state of one disk in one snapshot. It may be absent from earlier copies.
	FileSnapshot FileKind = "snapshot"
	// FileState holds the task's identity and firmware state. It is never incremental.
	FileState FileKind = "state"
	// FileFirmware is the firmware state again, as the content of a state volume. Only a DiskReader provides it.
	FileFirmware FileKind = "firmware"
)

// The formats of a copy.
const (
	// FormatQcow2 and FormatRaw produce one file per disk.
	FormatQcow2 = "qcow2"
	FormatRaw   = "raw"
	// FormatOVA produces an OVF descriptor and one file per disk, in OVA archive order.
	FormatOVA = "ova"
)

// CopyRequest specifies the disks to copy and the destination.
type CopyRequest struct {
	// Dir is an empty directory.
	Dir string
	// Format is one of the Format constants; empty means FormatQcow2.
	Format string
	// Disk selects one disk of any kind; empty means all writable disks.
	Disk string
	// ReadOnly, Detached, Snapshots and State add the task's read-only disks, detached disks,
	// snapshots, and identity and firmware state. Snapshots needs State.
	ReadOnly, Detached, Snapshots, State bool
	// Volumes, unless nil, adds the disks that are volumes. The plugin protocol does not carry it.
	Volumes *CopyVolumes
	// Snapshot selects a snapshot to copy; empty means the current contents.
	Snapshot string
	// Consistent makes the guest agent freeze the file systems while the copy starts.
	Consistent bool
	// Mark, if set, names a checkpoint: later writes are tracked for a copy that passes the name
	// in Since. Only a few checkpoints are kept; the oldest by name are dropped.
	Mark string
	// Since is the Mark of an earlier copy, and requests an incremental copy. If any disk lacks
	// the checkpoint, the copy is full and Copy.Reason explains why.
	Since string
}

// CopyVolumes selects the volumes in a copy.
type CopyVolumes struct {
	// Omit names the disks to leave out.
	Omit []string
	// PreferOwn omits all volumes if the task has disks of its own.
	PreferOwn bool
	// Snapshots has the volumes' parts of CopyRequest.Snapshot, by disk. Each calls read with a file or device
	// whose first size bytes are the content.
	Snapshots map[string]func(read func(path string, size int64) error) error
}

// Copy describes a finished copy.
type Copy struct {
	At time.Time
	// Since is the checkpoint that the files are based on; empty for a full copy.
	Since string
	// Reason explains why a request with Since produced a full copy.
	Reason string
	Files  []DiskFile
}

// DiskFile is a file of a Copy.
type DiskFile struct {
	// Disk is the disk's name; empty for a file that describes the whole task.
	Disk string
	// File is the file's name in the directory.
	File string
	// Size is the disk's virtual size in bytes.
	Size uint64
	Kind FileKind
}

// DiskLayers lists the files of one disk: a full copy, then incremental copies, oldest first.
type DiskLayers struct {
	Disk  string
	Files []string
	Kind  FileKind
}
