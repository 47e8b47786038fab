package qemu

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/drivers/qemu/internal/snapshot"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// QEMU copies disks while the guest runs. Backup jobs started in one transaction write a
// point-in-time copy to files that the driver has opened. The driver stores nothing about copies:
// it queries QEMU for the disks and their dirty bitmaps.

// liveDisk is a writable disk as reported by QEMU.
type liveDisk struct {
	name, node, format string
	size, used         uint64
	marks              []dirtyBitmap
}

// Copy implements drivers.Copier.
func (d *Driver) Copy(ctx context.Context, id string, req *drivers.CopyRequest, progress func(done, total uint64)) (*drivers.Copy, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	release, err := t.lockDisks()
	if err != nil {
		return nil, err
	}
	defer release()
	mon, err := t.monitor(ctx)
	if err != nil {
		return nil, err
	}
	disks, err := liveDisks(ctx, mon)
	if err != nil {
		return nil, asProblem(ctx, err)
	}
	if req.Disk != "" {
		if disks, err = selectDisk(disks, req.Disk); err != nil {
			return nil, err
		}
	}
	if len(disks) == 0 {
		return nil, problem.New(problem.Unsupported, "disk", "the VM has no writable disk")
	}
	if err := checkFreeSpace(req.Dir, disks); err != nil {
		return nil, err
	}
	if progress == nil {
		progress = func(uint64, uint64) {}
	}
	var result *drivers.Copy
	if req.Snapshot != "" {
		result, err = t.copySnapshot(ctx, disks, req)
	} else {
		result, err = t.copyLive(ctx, mon, disks, req, progress)
	}
	if err == nil && req.Format == drivers.FormatOVA {
		err = t.packOVA(ctx, req.Dir, result)
	}
	if err != nil {
		return nil, asProblem(ctx, err)
	}
	return result, nil
}

// lockDisks reserves the disks for a copy, a snapshot or an operation that replaces the QEMU
// process. It fails rather than waits, because a copy can take hours.
func (t *task) lockDisks() (release func(), err error) {
	select {
	case t.diskLock <- struct{}{}:
		return func() { <-t.diskLock }, nil
	default:
		return nil, problem.New(problem.Conflict, "", "the VM's disks are being copied").WithRemedy("wait for the copy to finish, or cancel it")
	}
}

// liveDisks returns the VM's writable disks sorted by name, with "root" first.
func liveDisks(ctx context.Context, mon *qmp.Monitor) ([]liveDisk, error) {
	var nodes []struct {
		Name     string        `json:"node-name"`
		Driver   string        `json:"drv"`
		ReadOnly bool          `json:"ro"`
		Marks    []dirtyBitmap `json:"dirty-bitmaps"`
		Image    struct {
			Size uint64 `json:"virtual-size"`
			Used uint64 `json:"actual-size"`
		} `json:"image"`
	}
	if err := mon.Run(ctx, "query-named-block-nodes", map[string]bool{"flat": true}, &nodes); err != nil {
		return nil, err
	}
	var disks []liveDisk
	for _, n := range nodes {
		name, ok := strings.CutPrefix(n.Name, machine.DiskID(""))
		if !ok || n.ReadOnly {
			continue
		}
		disks = append(disks, liveDisk{name: name, node: n.Name, format: n.Driver, size: n.Image.Size, used: n.Image.Used, marks: n.Marks})
	}
	slices.SortFunc(disks, func(a, b liveDisk) int {
		return cmp.Or(isRoot(b.name)-isRoot(a.name), strings.Compare(a.name, b.name))
	})
	return disks, nil
}

func isRoot(name string) int {
	if name == "root" {
		return 1
	}
	return 0
}

func selectDisk(disks []liveDisk, name string) ([]liveDisk, error) {
	var names []string
	for _, d := range disks {
		if d.name == name {
			return []liveDisk{d}, nil
		}
		names = append(names, d.name)
	}
	return nil, problem.New(problem.NotFound, "disk", "the VM has no writable disk %q", name).WithRemedy("use one of: %s", strings.Join(names, ", "))
}

// reservedBytes is the space that a copy leaves free. The file system may also hold VM disks, and
// VMs pause when it is full.
const reservedBytes = 256 << 20

// checkFreeSpace rejects a copy whose estimated size does not fit.
func checkFreeSpace(dir string, disks []liveDisk) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return unavailable("checking free space for the copy", err)
	}
	var needed uint64
	for _, d := range disks {
		needed += d.used
	}
	if free := fs.Bavail * uint64(fs.Bsize); free < needed+reservedBytes {
		return problem.New(problem.Exhausted, "", "no space for the copy: it needs about %d MiB, and %d MiB are free, of which %d MiB are reserved", needed>>20, free>>20, reservedBytes>>20).
			WithRemedy("free some space, or use another destination")
	}
	return nil
}

// file returns the name of the disk's file in a copy.
func (d *liveDisk) file(format string) string {
	if format == drivers.FormatRaw {
		return d.name + ".raw"
	}
	return d.name + ".qcow2"
}

// imageFormat returns the format that QEMU writes for a copy. For an OVA, QEMU writes qcow2, which
// is converted afterwards.
func imageFormat(format string) (string, error) {
	switch format {
	case "", drivers.FormatQcow2, drivers.FormatOVA:
		return "qcow2", nil
	case drivers.FormatRaw:
		return "raw", nil
	}
	return "", problem.New(problem.Invalid, "format", "unsupported copy format %q", format).WithRemedy("use qcow2, raw or ova")
}

// copySnapshot copies the disks of a snapshot.
func (t *task) copySnapshot(ctx context.Context, disks []liveDisk, req *drivers.CopyRequest) (*drivers.Copy, error) {
	format, err := imageFormat(req.Format)
	if err != nil {
		return nil, err
	}
	_, e, err := t.committedSnapshot(req.Snapshot)
	if err != nil {
		return nil, err
	}
	snapshotDisks, err := t.snapshotDisks()
	if err != nil {
		return nil, err
	}
	paths := map[string]string{}
	for _, disk := range snapshotDisks {
		paths[disk.FormatNode] = disk.Path
	}
	result := &drivers.Copy{At: e.At}
	for _, d := range disks {
		f := drivers.DiskFile{Disk: d.name, File: d.file(format), Size: d.size}
		if err := image.FromSnapshot(ctx, paths[d.node], e.Tag(), int64(d.size), format, filepath.Join(req.Dir, f.File)); err != nil {
			return nil, err
		}
		result.Files = append(result.Files, f)
	}
	return result, nil
}

// JoinDisk implements drivers.Copier.
func (d *Driver) JoinDisk(ctx context.Context, files []string, to string) error {
	if len(files) == 0 {
		return problem.New(problem.Invalid, "files", "no files to merge")
	}
	return image.Join(ctx, files, "qcow2", to)
}

// RestoreDisks implements drivers.Copier. Once the index records the restore, any later start
// installs the new disks first (applyPendingRestore).
func (d *Driver) RestoreDisks(ctx context.Context, id string, disks []drivers.DiskLayers) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	unlock, err := t.lockDisks()
	if err != nil {
		return err
	}
	defer unlock()
	targets, err := restoreTargets(t.spec, disks)
	if err != nil {
		return err
	}
	for i, disk := range disks {
		if err := stageRestored(ctx, targets[i], disk.Files); err != nil {
			dropRestored(t.spec)
			return asProblem(ctx, err)
		}
	}
	release, err := t.acquire(ctx)
	if err != nil {
		return err
	}
	defer t.recheck()
	defer release()
	if err := t.checkNotExited(); err != nil {
		dropRestored(t.spec)
		return err
	}
	return t.restartFrom(ctx, &snapshot.Index{Restore: true}, "restarted from a backup at "+time.Now().Format(time.TimeOnly))
}
