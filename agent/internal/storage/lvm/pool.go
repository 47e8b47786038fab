package lvm

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/hostdisk"
	"github.com/berthd/berth/internal/delay"
	"github.com/berthd/berth/problem"
)

const (
	// connectTimeout leaves a probe time for the LUN if one of its targets is down.
	connectTimeout = 10 * time.Second
	// scanTimeout is how long the LUN of a new connection may take to appear.
	scanTimeout = 5 * time.Second
	// metadataBytes holds two versions of the metadata of about 20,000 LVs.
	metadataBytes = 32 << 20
	// overheadBytes is more than the part of a LUN that holds no extents.
	overheadBytes = metadataBytes + 64<<20
)

// open connects the LUN, and prepares the host for LVM's commands. It returns the LUN's device and size.
func (b *Backend) open(ctx context.Context) (device string, bytes int64, err error) {
	if err := storage.Need("lvm", "dmsetup", "lvmlockd", "sanlock", "wdmd", "qemu-img"); err != nil {
		return "", 0, err
	}
	limited, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	added, connectErr := b.fabric.Connect(limited) // one path is enough
	found := func() bool { device, err = b.fabric.Device(b.wwid); return err == nil }
	if !found() && (!added || !delay.Poll(ctx, scanTimeout, found)) {
		return "", 0, cmp.Or(connectErr, err)
	}
	if b.warning = b.fabric.FailedPaths(b.wwid); b.warning == "" && connectErr != nil {
		b.warning = strings.ReplaceAll(connectErr.Error(), "\n", "; ")
	}
	if bytes, err = readable(device); err != nil {
		return "", 0, problem.New(problem.Unavailable, "", "cannot read LUN %s: %s", b.wwid, cmp.Or(b.warning, err.Error())).WithRemedy("check the array and the node's paths to it")
	}
	return device, bytes, b.writeFiles(ctx, device)
}

// readable reads the start of a device past all caches, and returns its size.
func readable(path string) (int64, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	page, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return 0, err
	}
	defer func() { _ = unix.Munmap(page) }()
	if _, err := f.Read(page); err != nil {
		return 0, err
	}
	return f.Seek(0, unix.SEEK_END)
}

// Warning implements storage.Warner.
func (b *Backend) Warning() string { return b.warning }

// Probe implements storage.Backend. It joins the lockspace, and repairs what a crash has left.
func (b *Backend) Probe(ctx context.Context) (storage.Usage, error) {
	device, bytes, err := b.open(ctx)
	if err != nil {
		return storage.Usage{}, err
	}
	g, err := b.read(ctx)
	if storage.ExitCode(err) > 0 || err == nil && !g.shared {
		return storage.Usage{}, problem.New(problem.Unavailable, "", "LUN %s is not formatted for the pool", b.wwid).WithRemedy("run berth volume format-pool %s", b.pool.Name)
	}
	if err == nil {
		err = b.join(ctx)
	}
	if err == nil {
		err = b.startKeeper(ctx)
	}
	if err != nil {
		return storage.Usage{}, err
	}
	b.sweep(ctx, g)
	switch {
	case bytes < g.bytes:
		b.fabric.Rescan(b.wwid)
		b.warning = fmt.Sprintf("LUN %s has grown, but %s still has the old size", b.wwid, device)
	case bytes > g.bytes+overheadBytes: // the next probe reports the new capacity
		if err := b.lvm(ctx, "pvresize", "--lockopt=skipgl", device); err != nil {
			b.warning = fmt.Sprintf("cannot use the new space of LUN %s: %s", b.wwid, err)
		}
	}
	return g.usage(), nil
}

// join returns an error until the host has joined the lockspace, which takes 20 s.
func (b *Backend) join(ctx context.Context) error {
	status, err := b.startDaemons(ctx)
	switch {
	case err != nil || status.joined:
		return err
	case status.known:
	case b.pool.HostID == 0:
		return problem.New(problem.Unavailable, "", "the node has no host ID in the pool yet")
	default:
		if len(devices(b.vg)) > 0 { // they have lost their locks, and may refer to a path that is gone
			if err := dropLocks(ctx, b.vg); err != nil {
				return err
			}
		}
		start := func() error { return b.lvm(ctx, "vgchange", "--lock-start", "--lockopt=skipgl,nowait", b.vg) }
		if start() != nil { // without udev, the first command only creates the node of the lock LV
			if err := start(); err != nil {
				return err
			}
		}
	}
	return problem.New(problem.Unavailable, "", "the node is acquiring its lease on LUN %s", b.wwid)
}

// sweep releases the LVs that are active on this host without being used.
func (b *Backend) sweep(ctx context.Context, g *group) {
	if !slices.ContainsFunc(slices.Collect(maps.Values(devices(b.windowName("")))), func(w device) bool { return w.legs() == 0 }) {
		_ = os.Remove(b.file(killedFile)) // Check no longer needs it
	}
	active := devices(b.vg + "-")
	for _, l := range g.lvs {
		key := l.name
		if l.kind() == kindWriter || l.kind() == kindCopy {
			key = volumeName(l.id())
		}
		if l.id() == "" || active[strings.ReplaceAll(l.name, "-", "--")] == "" {
			continue
		}
		if unlock, _ := locks.TryLock(b.path(key)); unlock != nil {
			b.release(ctx, l.name)
			unlock()
		}
	}
}

// Format implements storage.Formatter.
func (b *Backend) Format(ctx context.Context, wipe string) (content string, _ error) {
	device, _, err := b.open(ctx)
	if err != nil {
		return "", problem.New(problem.NotFound, "", "%w", err)
	}
	if g, err := b.read(ctx); err == nil && g.shared || err != nil && storage.ExitCode(err) <= 0 {
		return "", err
	}
	disk := hostdisk.Disk{Name: b.wwid, Path: device}
	found := disk.Inspect(ctx)
	if found.GetUnusable() != "" {
		return "", problem.New(problem.Conflict, "", "cannot format LUN %s: it is %s", b.wwid, found.GetUnusable())
	}
	content = found.GetContent()
	if out, _ := b.output(ctx, "pvs", "--nolocking", "--foreign", "--noheadings", "--options=vg_name", device); len(strings.Fields(string(out))) > 0 {
		content += " of volume group " + strings.Fields(string(out))[0]
	}
	if content != "" && content != wipe {
		return content, nil
	}
	if _, err := b.startDaemons(ctx); err != nil {
		return "", err
	}
	if err := disk.Wipe(ctx, found.GetContent()); err != nil {
		return "", err
	}
	return "", b.lvm(ctx, "vgcreate", "--shared", "--lock-type=sanlock", "--lockopt=skipgl", "--physicalextentsize=1m", "--metadatasize", inBytes(metadataBytes), b.vg, device)
}
