package image

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

// Size validates an existing disk and returns its virtual size in bytes, or 0 if it does not exist.
func Size(path, format string) (int64, error) {
	size, err := diskSize(DiskSpec{Path: path, Format: format})
	if err != nil {
		return 0, fmt.Errorf("disk %s: %w", filepath.Base(path), err)
	}
	return size, nil
}

// Flatten copies a disk that is not being written, including its base, to a standalone file.
func Flatten(ctx context.Context, path, pathFormat, format, to string) error {
	bytes, err := Size(path, pathFormat)
	if err != nil {
		return err
	}
	return convert(ctx, bytes, format, to, "-U", "-f", pathFormat, path)
}

// SnapshotTime is an internal snapshot's tag, and its creation time in Unix seconds.
type SnapshotTime struct {
	Name    string `json:"name"`
	Created int64  `json:"date-sec"`
}

// SnapshotTimes is like Snapshots, but also returns the creation times.
func SnapshotTimes(ctx context.Context, path string) ([]SnapshotTime, error) {
	var info struct{ Snapshots []SnapshotTime }
	out, err := runChild(exec.CommandContext(ctx, "qemu-img", "info", "-U", "-f", "qcow2", "--output=json", path))
	if err == nil {
		err = json.Unmarshal([]byte(out), &info)
	}
	if err != nil {
		return nil, fmt.Errorf("listing the snapshots of %s: %w: %s", filepath.Base(path), err, firstLine(out))
	}
	return info.Snapshots, nil
}

// AddSnapshot saves the content of a qcow2 disk that no QEMU has open as an internal snapshot.
func AddSnapshot(ctx context.Context, path, tag string) error {
	if err := qemuImg(ctx, editLimits(path, 0), "snapshot", "-c", tag, path); err != nil {
		return fmt.Errorf("restoring a snapshot: %w", noSpace(err))
	}
	return atomicfile.Sync(path)
}

// Overwrite fills the qcow2 disk at path from the qcow2 layers in files, oldest first. It
// writes only the differences, so the disk's snapshots keep sharing the other clusters. scratch is
// a directory for a temporary copy of the layers.
func Overwrite(ctx context.Context, path string, files []string, scratch string) error {
	want, diff := filepath.Join(scratch, "want.qcow2"), filepath.Join(scratch, "diff.qcow2")
	defer os.Remove(want)
	defer os.Remove(diff)
	if err := Join(ctx, files, "qcow2", want); err != nil {
		return err
	}
	bytes, err := virtualSize(want)
	if err != nil {
		return err
	}
	// Rebasing an empty overlay from want to path fills it with the clusters in which they differ.
	for _, args := range [][]string{
		{"resize", "-q", "--shrink", "-f", "qcow2", path, fmt.Sprint(bytes)},
		{"create", "-q", "-f", "qcow2", "-b", want, "-F", "qcow2", diff},
		{"rebase", "-f", "qcow2", "-b", path, "-F", "qcow2", diff},
		{"commit", "-q", "-d", "-f", "qcow2", diff},
	} {
		if err := qemuImg(ctx, editLimits(path, bytes), args...); err != nil {
			return fmt.Errorf("restoring a disk: %w", noSpace(err))
		}
	}
	return atomicfile.Sync(path)
}

// editLimits returns the limits for adding the given bytes to an existing disk, whose snapshots can
// make its file larger than its virtual size.
func editLimits(path string, bytes int64) limits {
	l := convertLimits(bytes)
	if info, err := os.Stat(path); err == nil {
		l.fileBytes += info.Size()
	}
	return l
}

// GrowTo enlarges a disk that no QEMU has open, if it is smaller than bytes.
func GrowTo(ctx context.Context, path, format string, bytes int64) error {
	size, err := Size(path, format)
	if err != nil || size >= bytes {
		return err
	}
	return grow(ctx, path, DiskSpec{Format: format}, bytes)
}
