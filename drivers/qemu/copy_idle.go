package qemu

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/drivers/qemu/internal/snapshot"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
)

// Read-only disks, detached disks and snapshots are idle: the guest cannot write to them, so
// qemu-img copies them. In an incremental copy, an idle file that the previous copy has is an empty
// overlay on that copy.

// idleMarksFile holds the idleMarks of a VM, in its home directory.
const idleMarksFile = "idle-marks.json"

// idleMarks maps each mark to the idle files in its copy, and each file to the stamp of its source.
type idleMarks map[string]map[string]string

// idleDisk describes a read-only or detached disk for a copy.
func idleDisk(d machine.AttachedDisk, kind drivers.FileKind) (copyDisk, error) {
	size, err := image.Size(d.Path, d.Format)
	if err != nil {
		return copyDisk{}, err
	}
	stamp, used, err := stampOf(d.Path)
	return copyDisk{name: d.Name, path: d.Path, format: d.Format, size: uint64(size), used: used, kind: kind, stamp: stamp}, err
}

// stampOf returns a value that changes when a file is written or replaced, and the file's disk usage.
func stampOf(path string) (stamp string, used uint64, err error) {
	var st syscall.Stat_t
	if err := syscall.Stat(path, &st); err != nil {
		return "", 0, unavailable("reading a disk", &os.PathError{Op: "stat", Path: path, Err: err})
	}
	return fmt.Sprint(st.Ino, st.Size, st.Mtim.Nano()), uint64(st.Blocks) * 512, nil
}

// idleCopier copies the idle files of one request.
type idleCopier struct {
	t      *task
	req    *drivers.CopyRequest
	format string
	marks  idleMarks
	// copied holds the stamps of the files that have been copied.
	copied map[string]string
	// instant, if not nil, receives a view of each file instead, which is copied when it is opened.
	instant *drivers.Instant
}

func (t *task) newIdleCopier(req *drivers.CopyRequest, format string) *idleCopier {
	c := &idleCopier{t: t, req: req, format: format, copied: map[string]string{}}
	if _, err := stateDir(homeDir(t.spec)).read(idleMarksFile, &c.marks); err != nil || c.marks == nil {
		c.marks = idleMarks{} // the next copy is full
	}
	return c
}

// fullCopyReason explains why the idle disks prevent an incremental copy, or returns "".
func (c *idleCopier) fullCopyReason(disks []copyDisk) string {
	for _, d := range disks {
		if c.marks[c.req.Since][d.file(c.format)] != d.stamp {
			return fmt.Sprintf("disk %s is read-only or detached, and its changes since %s are unknown", d.name, c.req.Since)
		}
	}
	return ""
}

// add adds a file to the result. It calls write unless the file is unchanged since the previous copy.
func (c *idleCopier) add(ctx context.Context, result *drivers.Copy, f drivers.DiskFile, stamp string, write func(to string) error) (err error) {
	to := filepath.Join(c.req.Dir, f.File)
	if c.instant != nil {
		c.instant.Disks = append(c.instant.Disks, &drivers.DiskView{DiskFile: f, Stamp: stamp, Open: func(context.Context) (drivers.DiskData, error) {
			defer os.Remove(to)
			if err := write(to); err != nil {
				return nil, err
			}
			return os.Open(to)
		}})
		return nil
	}
	if result.Since != "" && c.marks[result.Since][f.File] == stamp {
		if err = image.Create(ctx, to, c.format, int64(f.Size), filepath.Join("..", result.Since, f.File)); err == nil {
			err = atomicfile.Sync(to)
		}
	} else {
		err = write(to)
	}
	c.copied[f.File], result.Files = stamp, append(result.Files, f)
	return err
}

// addDisk copies an idle disk: its state in the snapshot e, if e is not nil and includes the disk.
func (c *idleCopier) addDisk(ctx context.Context, result *drivers.Copy, d copyDisk, e *snapshot.Entry) error {
	f := drivers.DiskFile{Disk: d.name, File: d.file(c.format), Size: d.size, Kind: d.kind}
	write := func(to string) error {
		if e != nil {
			if has, err := hasSnapshot(ctx, d, e); err != nil {
				return err
			} else if has {
				return image.FromSnapshot(ctx, d.path, e.Tag(), int64(d.size), c.format, to)
			}
		}
		if err := checkCopySpace(ctx, c.req.Dir, []copyDisk{d}, ""); err != nil {
			return err
		}
		return image.Flatten(ctx, d.path, d.format, c.format, to)
	}
	return c.add(ctx, result, f, d.stamp, func(to string) error {
		err := write(to)
		if stamp, _, _ := stampOf(d.path); err == nil && stamp != d.stamp {
			return problem.New(problem.Unavailable, "disk", "disk %q was attached or replaced while it was being copied", d.name).WithRemedy("try again")
		}
		return err
	})
}

func hasSnapshot(ctx context.Context, d copyDisk, e *snapshot.Entry) (bool, error) {
	if d.format != "qcow2" || d.path == "" || !e.MayInclude(d.name) {
		return false, nil
	}
	tags, err := image.SnapshotTimes(ctx, d.path)
	return slices.ContainsFunc(tags, func(s image.SnapshotTime) bool { return s.Name == e.Tag() && e.Owns(d.name, s.Created) }), err
}

// snapshotDiskName returns the DiskFile.Disk of a disk's state in a snapshot.
func snapshotDiskName(disk, snapshot string) string { return disk + "@" + snapshot }

// addSnapshots copies the disks of every snapshot, and returns the snapshots as a restore recreates
// them. qemu-img cannot read a snapshot's memory.
func (c *idleCopier) addSnapshots(ctx context.Context, result *drivers.Copy, disks []copyDisk) (saved []*snapshot.Entry, err error) {
	index, err := c.t.snapshots()
	if err != nil {
		return nil, err
	}
	for _, e := range index.List {
		entry := &snapshot.Entry{Snapshot: e.Snapshot, ID: e.ID, State: e.State, Committed: true}
		entry.Memory, entry.Bytes = false, 0
		for _, d := range disks {
			if has, err := hasSnapshot(ctx, d, e); err != nil {
				return nil, err
			} else if !has || !e.Committed {
				continue
			}
			// The time distinguishes the snapshot from an earlier one with the same name.
			name := snapshotDiskName(d.name, e.Name)
			f := drivers.DiskFile{Disk: name, File: fmt.Sprintf("%s.%s.%d.qcow2", d.name, e.Name, e.At.UnixNano()), Size: d.size, Kind: drivers.FileSnapshot}
			err := c.add(ctx, result, f, "snapshot", func(to string) error {
				if err := checkCopySpace(ctx, c.req.Dir, []copyDisk{d}, ""); err != nil {
					return err
				}
				return image.FromSnapshot(ctx, d.path, e.Tag(), int64(d.size), c.format, to)
			})
			if err != nil {
				return nil, err
			}
			entry.Disks = append(entry.Disks, d.name)
		}
		if len(entry.Disks) > 0 {
			saved = append(saved, entry)
		}
	}
	return saved, nil
}

// saveMark records the copied files under the request's mark, and drops the oldest marks.
func (c *idleCopier) saveMark() error {
	if c.req.Mark == "" || len(c.copied)+len(c.marks) == 0 {
		return nil
	}
	old := slices.Sorted(maps.Keys(c.marks))
	for _, mark := range old[:max(0, len(old)-keptMarks)] {
		if mark != c.req.Since {
			delete(c.marks, mark)
		}
	}
	c.marks[c.req.Mark] = c.copied
	return stateDir(homeDir(c.t.spec)).write(idleMarksFile, c.marks)
}
