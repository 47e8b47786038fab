package stack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/nbdfile"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
)

// The files of the export, in the private directory.
const (
	exportFile  = "export"
	readyFile   = "ready"
	overlayFile = "overlay.qcow2"
	qmpSocket   = "qmp"
	// noDiscardFile exists if the export refuses discards.
	noDiscardFile = "no-discard"
)

// exportTimeout limits the start of the daemon, and its exit.
const exportTimeout = 45 * time.Second

func (s *Stack) daemon() storage.Daemon { return storage.Daemon(s.private("daemon")) }

// RotateLog bounds the log of qemu-storage-daemon, if the stack has one.
func (s *Stack) RotateLog() { s.daemon().RotateLog() }

// startExport starts the daemon that presents the content as a file.
//
// In the QEMU versions of current distributions, concurrent FUSE writes can overwrite each other's
// buffer. The kernel serializes
// buffered writes to one file, so nothing may write to the export with O_DIRECT.
func (s *Stack) startExport(ctx context.Context, overlay bool) error {
	if err := storage.Need("qemu-storage-daemon"); err != nil {
		return err
	}
	disk, secrets, err := s.Blockdev()
	if err != nil {
		return err
	}
	disk["node-name"], disk["read-only"], disk["cache"] = "disk", s.ReadOnly, map[string]bool{"direct": true}
	if !s.Thick {
		disk["discard"] = "unmap"
	}
	if disk["driver"] == "qcow2" && !s.ReadOnly { // the export refuses discards, and callers write zeros instead
		disk["detect-zeroes"] = "unmap"
	}
	line := []string{"qemu-storage-daemon", "--pidfile", readyFile, "--chardev", "socket,id=qmp,server=on,wait=off,path=" + qmpSocket, "--monitor", "chardev=qmp"}
	add := func(flag string, options map[string]any) {
		text, _ := json.Marshal(options) // only plain values
		line = append(line, flag, string(text))
	}
	for id, file := range secrets {
		add("--object", map[string]any{"qom-type": "secret", "id": id, "file": file})
	}
	add("--object", map[string]any{"qom-type": "throttle-group", "id": "limits", "limits": s.limits()})
	if !supportsDirectIO(ctx, disk) {
		delete(disk, "cache")
	}
	add("--blockdev", disk)
	top := map[string]any{"driver": "throttle", "node-name": "top", "throttle-group": "limits", "file": "disk", "discard": "unmap", "read-only": s.ReadOnly && !overlay}
	if overlay {
		if _, err := storage.Run(ctx, "qemu-img", "create", "-q", "-f", "qcow2", s.private(overlayFile), strconv.FormatInt(s.Bytes, 10)); err != nil {
			return err
		}
		top["file"] = map[string]any{"driver": "qcow2", "backing": "disk", "file": map[string]any{"driver": "file", "filename": overlayFile}}
	} else if !s.ReadOnly && !s.discardZeroes(ctx) {
		// Before version 8, QEMU serves a request to punch a hole with a discard, and reports success even
		// if that changes nothing. After ENOSYS, the kernel and qemu-img write zeros instead.
		refusal := map[string]any{"event": "none", "iotype": "discard", "errno": int(unix.ENOSYS)}
		top["file"] = map[string]any{"driver": "blkdebug", "image": "disk", "discard": "unmap", "inject-error": []any{refusal}}
		if err := os.WriteFile(s.private(noDiscardFile), nil, 0o600); err != nil {
			return err
		}
	}
	add("--blockdev", top)
	return s.export(ctx, line, !s.ReadOnly || overlay)
}

// export starts a daemon whose command line defines the node "top", and presents that node as the file.
func (s *Stack) export(ctx context.Context, line []string, writable bool) error {
	if err := os.WriteFile(s.private(exportFile), nil, 0o600); err != nil {
		return err
	}
	fuse, err := s.hasFUSEExport(ctx)
	if err != nil {
		return err
	}
	options := map[string]any{"type": "fuse", "id": "export", "node-name": "top", "mountpoint": s.private(exportFile), "writable": writable}
	exported := func() bool { return storage.MountAt(s.private(exportFile)) != nil }
	if !fuse {
		line = append(line, "--nbd-server", "addr.type=unix,addr.path="+nbdSocket)
		options = map[string]any{"type": "nbd", "id": "export", "node-name": "top", "name": nbdfile.Export, "writable": writable}
		exported = func() bool { _, err := os.Lstat(s.private(nbdSocket)); return err == nil }
	}
	ready := func() bool { // older daemons write the pid file before they export
		_, err := os.Lstat(s.private(readyFile))
		return err == nil && exported()
	}
	text, _ := json.Marshal(options) // only plain values
	err = s.daemon().Start(ctx, s.private(""), exportTimeout, ready, append(line, "--export", string(text))...)
	if err == nil && !fuse {
		err = s.startNBDFile(ctx)
	}
	if err != nil {
		return problem.New(problem.Unavailable, "", "cannot open the volume: %w", err)
	}
	return nil
}

// exportExited reports whether a process of a started export has exited.
func (s *Stack) exportExited() bool {
	exited := func(d storage.Daemon) bool { return d.Started() && !d.Running() }
	return exited(s.daemon()) || exited(s.nbdDaemon())
}

// discardZeroes reports whether a range reads as zeros after QEMU has discarded it.
func (s *Stack) discardZeroes(ctx context.Context) bool {
	if len(s.Key) > 0 || s.Thick {
		return false
	}
	node := s.protocol()
	if node["driver"] != "file" {
		return node["driver"] == "rbd"
	}
	path, _ := node["filename"].(string)
	info, err := os.Stat(path)
	if err == nil { // a hole after the end only tests the filesystem
		_, err = storage.Run(ctx, "fallocate", "--punch-hole", "-o", strconv.FormatInt(info.Size(), 10), "-l", "4096", path)
	}
	return err == nil
}

// discards reports whether a filesystem should discard the blocks that it frees.
func (s *Stack) discards() bool {
	_, err := os.Lstat(s.private(noDiscardFile))
	return !s.Thick && err != nil
}

// supportsDirectIO reports whether the protocol below a node can bypass the page cache. If it does, a
// stopped daemon leaves no dirty pages that the kernel would write later.
func supportsDirectIO(ctx context.Context, node map[string]any) bool {
	if child, ok := node["file"].(map[string]any); ok {
		node = child
	}
	path, isFile := node["filename"].(string)
	return !isFile || !errors.Is(storage.Abandonable(ctx, func() error {
		fd, err := unix.Open(path, unix.O_RDONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		return unix.Close(fd)
	}), unix.EINVAL)
}

func (s *Stack) limits() map[string]uint64 {
	return map[string]uint64{"iops-total": s.IOPS, "bps-total": s.BandwidthMiB << 20}
}

func (s *Stack) stopExport(ctx context.Context) error {
	if err := errors.Join(s.daemon().Stop(ctx, exportTimeout), s.nbdDaemon().Stop(ctx, 0)); err != nil {
		return err
	}
	return storage.DetachMounts(s.private(exportFile)) // a killed daemon leaves its mount
}

func (s *Stack) command(ctx context.Context, name string, args map[string]any) error {
	monitor, err := qmp.Dial(ctx, s.private(""), qmpSocket)
	if err != nil {
		return err
	}
	defer monitor.Close()
	return monitor.Run(ctx, name, args, nil)
}

// growExport makes the export show a device that has grown.
func (s *Stack) growExport(ctx context.Context) error {
	grown := func() bool { info, err := os.Stat(s.private(exportFile)); return err == nil && info.Size() >= s.Bytes }
	if grown() {
		return nil
	}
	if s.nbdDaemon().Started() { // QEMU does not resize a node that it serves with NBD
		return problem.New(problem.Unavailable, "", storagekind.NoOnlineGrowth+", because the node's QEMU has no FUSE export").
			WithRemedy("it grows when its allocation is replaced")
	}
	if err := s.command(ctx, "block_resize", map[string]any{"node-name": "top", "size": s.Bytes}); err != nil {
		return err
	}
	if !delay.Poll(ctx, exportTimeout, grown) { // the kernel caches the size for a second
		return fmt.Errorf("the export has not grown to %d bytes", s.Bytes)
	}
	return nil
}

// ApplyLimits changes the I/O limits of a mounted filesystem. It reports false if the filesystem was
// mounted without an export, and so cannot be limited until it is mounted again.
func (s *Stack) ApplyLimits(ctx context.Context) (applied bool, err error) {
	if !s.daemon().Started() {
		return !s.limited(), nil
	}
	return true, s.command(ctx, "qom-set", map[string]any{"path": "/objects/limits", "property": "limits", "value": s.limits()})
}
