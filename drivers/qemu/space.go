package qemu

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
)

// QEMU pauses a VM when the file system of a disk is full. Copies and migrations therefore check
// that they fit, and a paused VM resumes when space is free again.

const (
	// reservedBytes is the space that a copy or a migration leaves free.
	reservedBytes = 256 << 20
	// resumeBytes is the free space at which a VM that was paused by a full disk resumes.
	resumeBytes = 64 << 20
	// resumeInterval limits the attempts on a file system that reports space but refuses writes.
	resumeInterval = 5 * time.Second
	// retryWait is how long the retried I/O of a volume gets to fail again.
	retryWait = time.Second
)

func freeBytes(dir string) (uint64, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return 0, unavailable("checking the free space of "+dir, err)
	}
	return fs.Bavail * uint64(fs.Bsize), nil
}

// flatSize estimates the size of a full copy of a disk, which includes the data in its base image.
// used is the disk usage of its own file. It is the lower bound, because qemu-img does not see the
// metadata that QEMU has cached, and may fail while QEMU writes it.
func flatSize(ctx context.Context, path, format string, used uint64) uint64 {
	measured, _ := image.Measure(ctx, path, format)
	return max(measured, used)
}

// checkCopySpace refuses a copy that does not fit in dir. since is the mark of the parent of an
// incremental copy, or "".
func checkCopySpace(ctx context.Context, dir string, disks []copyDisk, since string) error {
	var needed uint64
	for _, d := range disks {
		if since == "" {
			needed += flatSize(ctx, d.path, d.format, d.used)
		} else if i := slices.IndexFunc(d.marks, func(m dirtyBitmap) bool { return m.Name == markName(since) }); i >= 0 {
			needed += d.marks[i].Bytes
		}
	}
	free, err := freeBytes(dir)
	if err != nil || free >= needed+reservedBytes {
		return err
	}
	return problem.New(problem.Exhausted, "", "no space for the copy: it needs about %d MiB, and %d MiB are free, of which %d MiB are reserved", needed>>20, free>>20, reservedBytes>>20).
		WithRemedy("free some space, or use another destination")
}

// migratedBytes estimates the space that a VM's local files need on another node.
func migratedBytes(ctx context.Context, t *drivers.Task, r *record, idle map[string]int64) (total uint64) {
	for _, d := range localDisks(t, r.Machine) {
		total += flatSize(ctx, d.Path, d.Format, usedBytes(d.Path))
	}
	for name := range idle {
		total += usedBytes(filepath.Join(localDir(t), name))
	}
	return total
}

// usedBytes returns the disk usage of a file, or 0 if it is missing.
func usedBytes(path string) uint64 {
	_, used, _ := stampOf(path)
	return used
}

// discardIncoming deletes the files of an unfinished migration to this node, and returns their disk
// usage. The source still owns the VM.
func discardIncoming(log *slog.Logger, t *drivers.Task) (used uint64, err error) {
	dir := localDir(t)
	entries, _ := os.ReadDir(dir) // missing before the first attempt
	for _, e := range entries {
		used += usedBytes(filepath.Join(dir, e.Name()))
	}
	if err := persist.Delete(log, dir, persist.Requested("the retry of an interrupted migration")); err != nil {
		return 0, unavailable("deleting the disks of an interrupted migration", err)
	}
	return used, nil
}

// checkIncomingSpace refuses a migration whose disks do not fit on this node.
func checkIncomingSpace(t *drivers.Task, needed uint64) error {
	free, err := freeBytes(t.Dirs.Task)
	if err != nil || needed == 0 || free >= needed+reservedBytes {
		return err
	}
	return problem.New(problem.Conflict, "", "no space on the target node: the disks need about %d MiB, and %d MiB are free, of which %d MiB are reserved", needed>>20, free>>20, reservedBytes>>20).
		WithRemedy("free some space there, or migrate to another node")
}

// resumeWithSpace resumes a VM that QEMU has paused, once all of its disks have space. QEMU then
// retries the failed writes.
func (s *supervisor) resumeWithSpace(ctx context.Context) error {
	r, err := s.t.dir.record()
	if err != nil || r == nil || r.Paused || r.Phase == phaseReceiving || time.Since(s.resumed) < resumeInterval {
		return err
	}
	for _, d := range r.Machine.Disks() {
		if free, _ := freeBytes(d.Path); !d.ReadOnly && free < resumeBytes {
			return nil
		}
	}
	s.resumed = time.Now()
	if err := s.mon.Continue(ctx); err != nil || len(r.Machine.Volumes()) == 0 {
		return err
	}
	delay.Sleep(ctx, retryWait) // a VM whose volume still fails is not reported as running
	return nil
}
