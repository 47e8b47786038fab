package stack

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/agent/internal/storage/nbdfile"
	"github.com/berthd/berth/problem"
)

// A QEMU without the FUSE export serves NBD on a socket, and a second daemon presents that as the file.

const nbdSocket = "nbd"

func (s *Stack) nbdDaemon() storage.Daemon { return storage.Daemon(s.private("nbdfile")) }

// withFUSE is the last qemu-storage-daemon that has had the FUSE export.
var withFUSE atomic.Pointer[os.FileInfo]

// hasFUSEExport reports whether QEMU can mount an empty device on the export's file.
func (s *Stack) hasFUSEExport(ctx context.Context) (bool, error) {
	if _, err := os.Stat("/dev/fuse"); err != nil {
		return false, problem.New(problem.Unavailable, "", "cannot open the volume: the node has no /dev/fuse").WithRemedy("load the kernel module fuse")
	}
	path, err := exec.LookPath("qemu-storage-daemon")
	if err != nil {
		return false, err
	}
	program, err := os.Stat(path)
	if err != nil {
		return false, err
	}
	if known := withFUSE.Load(); known != nil && os.SameFile(*known, program) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, exportTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "qemu-storage-daemon", "--chardev", "stdio,id=qmp", "--monitor", "chardev=qmp",
		"--blockdev", "driver=null-co,node-name=probe,read-zeroes=on", "--export", "type=fuse,id=probe,node-name=probe,mountpoint="+exportFile)
	cmd.Dir, cmd.Stdin = s.private(""), strings.NewReader(`{"execute": "qmp_capabilities"} {"execute": "quit"}`)
	works := storage.Wait(ctx, cmd) == nil
	if works {
		withFUSE.Store(&program)
	}
	return works, errors.Join(ctx.Err(), storage.DetachMounts(s.private(exportFile)))
}

// startNBDFile presents the running daemon's NBD export as the file.
func (s *Stack) startNBDFile(ctx context.Context) error {
	mounted := func() bool { return storage.MountAt(s.private(exportFile)) != nil }
	return s.nbdDaemon().Start(ctx, s.private(""), exportTimeout, mounted, nbdfile.Command(nbdSocket, exportFile, s.discards())...)
}

// keepBuffers keeps glibc from mapping new pages for each of QEMU's requests, which costs a third of its CPU time.
const keepBuffers = "GLIBC_TUNABLES=glibc.malloc.mmap_threshold=16777216:glibc.malloc.trim_threshold=33554432"

// OpenForExtents is like Open, for package extents. For a qcow2 image, it returns an NBD socket, which is faster than
// the export's file. The stack must be closed before it is opened again.
func (s *Stack) OpenForExtents(ctx context.Context) (string, error) {
	if s.Device.Blockdev["driver"] != "qcow2" || len(s.Key) > 0 || s.limited() {
		return s.Open(ctx)
	}
	disk := s.protocol()
	file, _ := disk["file"].(map[string]any)
	image, _ := file["filename"].(string)
	if err := errors.Join(storage.Need("qemu-storage-daemon"), os.MkdirAll(s.private(""), 0o700), os.Symlink(image, s.private(extents.ImageLink))); err != nil {
		return "", err
	}
	if disk["node-name"], disk["read-only"] = "disk", s.ReadOnly; !s.ReadOnly {
		disk["discard"], disk["detect-zeroes"] = "unmap", "unmap"
	}
	node, _ := json.Marshal(disk) // only plain values
	export, _ := json.Marshal(map[string]any{"type": "nbd", "id": "export", "node-name": "disk", "name": extents.Export, "writable": !s.ReadOnly})
	ready := func() bool { // older daemons write the pid file before they listen
		_, pidErr := os.Lstat(s.private(readyFile))
		_, socketErr := os.Lstat(s.private(nbdSocket))
		return pidErr == nil && socketErr == nil
	}
	err := s.daemon().Start(ctx, s.private(""), exportTimeout, ready, "env", keepBuffers, "qemu-storage-daemon", "--pidfile", readyFile,
		"--blockdev", string(node), "--nbd-server", "addr.type=unix,addr.path="+nbdSocket, "--export", string(export))
	if err != nil {
		return "", problem.New(problem.Unavailable, "", "cannot open the volume: %w", err)
	}
	return s.private(nbdSocket), nil
}
