package lvm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// connectTimeout leaves a probe time for the LUN if one of its targets is down.
	connectTimeout = 10 * time.Second
	// scanTimeout is how long the LUN of a new connection may take to appear.
	scanTimeout = 5 * time.Second
	// outageLimit ends the wait for a lost connection before the lease is lost. Requests that still wait then keep
	// the host from cutting its volumes off, so the watchdog would reset it.
	outageLimit = time.Minute
	// overheadBytes is more than the part of a LUN that holds no extents.
	overheadBytes = metadataBytes + 64<<20
)

// lunDevice returns the LUN's device. multipath cannot claim the path on which the node has joined, so the node keeps
// that path if another appears later. single reports that case.
func (b *Backend) lunDevice() (path string, single bool, err error) {
	if path, err = b.fabric.Device(b.wwid); err == nil {
		return path, false, nil
	}
	for _, below := range b.device(lockLV).related("slaves") {
		if name := filepath.Base(string(below)); b.fabric.IsPath(b.wwid, name) {
			return "/dev/" + name, true, nil
		}
	}
	return "", false, err
}

// disk is the LUN as open has found it.
type disk struct {
	path  string
	bytes int64
	// labeled is set if the LUN is a physical volume of LVM.
	labeled bool
}

// open connects the LUN, and prepares the host for LVM's commands.
func (b *Backend) open(ctx context.Context) (d disk, err error) {
	if err := storage.Need("lvm", "dmsetup", "lvmlockd", "sanlock", "wdmd", "qemu-img"); err != nil {
		return d, err
	}
	limited, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	added, connectErr := b.fabric.Connect(limited) // one path is enough
	single := false
	found := func() bool { d.path, single, err = b.lunDevice(); return err == nil }
	if !found() && (!added || !delay.Poll(ctx, scanTimeout, found)) {
		return d, cmp.Or(connectErr, err)
	}
	b.fabric.LimitOutage(b.wwid, outageLimit)
	switch b.warning = b.fabric.FailedPaths(b.wwid); {
	case b.warning != "":
	case connectErr != nil:
		b.warning = strings.ReplaceAll(connectErr.Error(), "\n", "; ")
	case single:
		b.warning = fmt.Sprintf("LUN %s has several paths, but the node uses only %s; set up multipath, and reboot the node", b.wwid, d.path)
	}
	d.bytes, err = readStart(d.path, os.Getpagesize(), func(data []byte) { d.labeled = bytes.Contains(data, []byte("LABELONE")) })
	if err != nil {
		return d, problem.New(problem.Unavailable, "", "cannot read LUN %s: %s", b.wwid, cmp.Or(b.warning, err.Error())).WithRemedy("check the array and the node's paths to it")
	}
	return d, b.writeFiles(ctx, d.path)
}

// readStart passes the first n bytes of a device, read past all caches, to use. It returns the device's size.
func readStart(path string, n int, use func([]byte)) (int64, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	data, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return 0, err
	}
	defer func() { _ = unix.Munmap(data) }()
	if _, err := f.ReadAt(data, 0); err != nil {
		return 0, err
	}
	use(data)
	return f.Seek(0, unix.SEEK_END)
}

// noGroup reports whether an error of read means that LVM has found no complete volume group of the pool.
func noGroup(err error) bool { return storage.ExitCode(err) > 0 || errors.Is(err, errIncomplete) }

// Warning implements storage.Warner.
func (b *Backend) Warning() string { return b.warning }

// Probe implements storage.Backend. It joins the lockspace, and repairs what a crash has left.
func (b *Backend) Probe(ctx context.Context) (storage.Usage, error) {
	d, err := b.open(ctx)
	if err != nil {
		return storage.Usage{}, err
	}
	g, err := b.read(ctx)
	switch {
	case noGroup(err) && d.labeled:
		err = problem.New(problem.Unavailable, "", "LUN %s holds LVM data, but no readable volume group of the pool: %s", b.wwid, err).
			WithRemedy("check the pool's WWID; berth volume format-pool %s shows the content without changing it", b.pool.Name)
	case noGroup(err):
		err = problem.New(problem.Unavailable, "", "LUN %s is not formatted for the pool", b.wwid).WithRemedy("run berth volume format-pool %s", b.pool.Name)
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
	case d.bytes < g.bytes:
		b.fabric.Rescan(b.wwid)
		b.warning = fmt.Sprintf("LUN %s has grown, but %s still has the old size", b.wwid, d.path)
	case d.bytes > g.bytes+overheadBytes: // the next probe reports the new capacity
		if err := b.lvm(ctx, "pvresize", "--lockopt=skipgl", d.path); err != nil {
			b.warning = fmt.Sprintf("cannot use the new space of LUN %s: %s", b.wwid, err)
		}
	}
	return g.usage(), nil
}

// join returns an error until the host has joined the lockspace, which takes 20 s.
func (b *Backend) join(ctx context.Context) error {
	status, err := b.startDaemons(ctx)
	switch {
	case status.orphaned && len(devices(b.vg)) > 1:
		return problem.New(problem.Unavailable, "", "lvmlockd was restarted, and has not recovered its locks").WithRemedy("drain and reboot the node")
	case status.orphaned: // it holds no locks, and the next probe joins it again
		if _, err := run(ctx, "sanlock", "client", "rem_lockspace", "-s", status.lease); err != nil {
			return err
		}
	case err != nil || status.joined:
		return err
	case status.lease != "":
		out, _ := run(ctx, "sanlock", "direct", "read_leader", "-s", status.lease) // only for the message
		if holder := parseLeaseHolder(string(out)); holder != "" && holder != status.host {
			return problem.New(problem.Unavailable, "", "host %q has the node's lease on LUN %s", holder, b.wwid).
				WithRemedy("the lease of a removed node expires within 3 minutes; otherwise disconnect that host, which belongs to another cluster or is a copy of this node")
		}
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
			if l.kind() == kindCopy {
				b.sweepCopy(ctx, l.id())
			} else {
				b.release(ctx, l.name)
			}
			unlock()
		}
	}
}

// sweepCopy deletes the copy LV that a killed agent has left. It would double the volume's writes, and block its migration.
func (b *Backend) sweepCopy(ctx context.Context, id string) {
	unlock, _ := locks.TryLock(b.path(copyName(id)))
	if unlock == nil {
		return
	}
	defer unlock()
	g, err := b.read(ctx)
	if err == nil {
		err = b.discardCopy(ctx, g, id)
	}
	if err != nil {
		b.pool.Log.Warn("cannot delete an incomplete snapshot", "volume", id, "error", err)
	}
}
