package drivers

import (
	"context"
	"io"
	"time"
)

// DiskReader is an optional extension of Copier, which reads disks without copying them first, and
// includes volumes. The plugin protocol does not carry it.
type DiskReader interface {
	// ReadDisks calls read with the task's disks as they are at one instant. The task keeps running.
	ReadDisks(ctx context.Context, id string, req *ReadRequest, read func(*Instant) error) error
}

// ReadRequest specifies what ReadDisks provides.
type ReadRequest struct {
	// Dir is an empty directory. It holds the old content of the blocks that the task overwrites meanwhile.
	Dir string
	// Volume selects the disk with this Volume.Name. Empty means all disks, and the task's state.
	Volume string
	// Consistent and Snapshots are as in CopyRequest.
	Consistent, Snapshots bool
	// Series names a set of marks, of which Track's results are the only ones that remain.
	Series string
	// Track is called for each writable disk before the instant. Only the names and the size are set.
	Track func(*DiskView) Marks
}

// Marks are checkpoints from which the writes to a disk are tracked. A driver forgets a mark unless it is
// certain that it has seen every write since.
type Marks struct {
	// New is set at the instant. Since is the base of DiskView.Changes, or empty.
	New, Since string
	Keep       []string
}

// Instant is a task's data at one time.
type Instant struct {
	At    time.Time
	Disks []*DiskView
	// Files are in ReadRequest.Dir, and describe the whole task.
	Files []DiskFile
}

// DiskView is the raw content of a disk, or of a disk in a snapshot.
type DiskView struct {
	DiskFile
	// VolumeID is the Volume.ID of a disk in a pool.
	VolumeID string
	// Stamp is set if the task cannot write to the disk. Equal stamps of a File mean equal content.
	Stamp string
	// Open returns the content. With a Stamp, it may take a temporary copy until it is closed.
	Open func(ctx context.Context) (DiskData, error)
	// Check, unless nil, fails if the view has stopped showing the instant. Call it after the last read.
	Check func() error
	// Changes calls emit, in ascending order, with the ranges that were written since Marks.Since, which
	// have about ChangedBytes. If they are unknown, it is nil and Reason explains why.
	Changes      func(emit func(offset, length int64) error) error
	ChangedBytes uint64
	Reason       string
}

// DiskData is the content of a DiskView. A backup skips its holes if it is an *os.File, or if it has a method
// Allocated(emit func(offset, length int64) error) error, which reports all other ranges in any order.
type DiskData interface {
	io.ReaderAt
	io.Closer
}
