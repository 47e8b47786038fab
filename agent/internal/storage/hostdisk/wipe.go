package hostdisk

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

const (
	labelBytes = 4 << 10
	// headBytes covers the metadata of an old OSD, on which the creation of a new one would fail.
	headBytes = 10 << 20
)

// labelCopies are the offsets at which Ceph 19 repeats the label.
var labelCopies = []int64{1 << 30, 10 << 30, 100 << 30, 1000 << 30}

// Wipe makes the disk empty, if it is unused and still has the given content. It is no secure erase.
func (d Disk) Wipe(ctx context.Context, content string) error {
	switch now := d.Inspect(ctx); {
	case now.GetUnusable() != "":
		return problem.New(problem.Conflict, "disk", "cannot wipe disk %s: %s", d.Name, now.GetUnusable())
	case now.GetContent() == "":
		return nil
	case now.GetContent() != content:
		return problem.New(problem.Conflict, "content", "disk %s holds %q, not %.200q", d.Name, now.GetContent(), content).WithRemedy("check it with berth storage disks")
	}
	// wipefs also has the kernel drop the partitions.
	if _, err := storage.Run(ctx, "wipefs", "--all", "--quiet", "--", d.Path); err != nil {
		return err
	}
	return d.Zero()
}

// Zero clears the disk's edges and Ceph's labels without a check of its content. The first label goes
// last, so that it still identifies the disk after a crash.
func (d Disk) Zero() error {
	f, err := d.openExclusive(os.O_WRONLY | os.O_SYNC)
	if err != nil {
		return fmt.Errorf("wiping disk %s: %w", d.Name, err)
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	zero := func(offset, length int64) {
		if err == nil && offset+length <= size {
			_, err = f.WriteAt(make([]byte, length), offset)
		}
	}
	for _, offset := range labelCopies {
		zero(offset, labelBytes)
	}
	zero(size-edgeBytes, edgeBytes)
	zero(labelBytes, headBytes)
	zero(0, labelBytes)
	if err != nil {
		return fmt.Errorf("wiping disk %s: %w", d.Name, err)
	}
	return nil
}
