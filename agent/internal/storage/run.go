package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"

	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
)

// components has the programs that a minimal host lacks.
var components = map[string]distro.Component{
	"rbd": distro.Ceph, "rados": distro.Ceph, "ceph": distro.Ceph, "qemu-img": distro.QEMUImg, "qemu-io": distro.QEMUImg, "qemu-nbd": distro.QEMUImg,
	"qemu-storage-daemon": distro.StorageDaemon, "iscsiadm": distro.ISCSI, "cryptsetup": distro.Cryptsetup, "modprobe": distro.Kmod,
	"mkfs.xfs": distro.Filesystems, "xfs_growfs": distro.Filesystems, "mkfs.ext4": distro.Filesystems, "resize2fs": distro.Filesystems, "e2fsck": distro.Filesystems,
	"ceph-mon": distro.CephDaemons, "ceph-mgr": distro.CephDaemons, "ceph-osd": distro.CephDaemons, "monmaptool": distro.CephDaemons, "wipefs": distro.Filesystems,
	"ceph-mds": distro.CephMDS, "ceph-fuse": distro.CephFUSE, "radosgw": distro.CephGateway, "radosgw-admin": distro.Ceph,
	"lvm": distro.SharedLVM, "dmsetup": distro.SharedLVM, "lvmlockd": distro.SharedLVM, "sanlock": distro.SharedLVM, "wdmd": distro.SharedLVM,
	"rbd-mirror": distro.CephMirror,
}

// Need returns an error that names the package to install, unless all programs are in PATH.
func Need(programs ...string) error {
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			missing := problem.New(problem.Unavailable, "", "%s is not installed", program)
			if c, known := components[program]; known {
				return missing.WithRemedy("on the node, %s", distro.Remedy(c))
			}
			return missing
		}
	}
	return nil
}

// Run runs a program and returns its standard output. Arguments are visible to all users of the
// host, so they must not contain secrets.
func Run(ctx context.Context, program string, args ...string) ([]byte, error) {
	if err := Need(program); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout = &out
	err := Wait(ctx, cmd)
	return out.Bytes(), err
}

// Failpoint is called after each program, and after each step of a backend that runs none. Crash tests replace it.
var Failpoint = func() {}

// Wait runs a command that was created with ctx, and is killed if the agent exits. An error
// includes the end of its standard error.
func Wait(ctx context.Context, cmd *exec.Cmd) error {
	// The kernel sends the death signal when the creating thread exits.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var stderr bytes.Buffer
	cmd.Stderr, cmd.Env = &stderr, append(os.Environ(), "LC_ALL=C")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	err := cmd.Run()
	Failpoint()
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case strings.Contains(stderr.String(), syscall.ENOSPC.Error()[1:]), strings.Contains(stderr.String(), syscall.EDQUOT.Error()[1:]):
		return Full(cmd.Args[0] + ": " + lastLine(stderr.String()))
	}
	return fmt.Errorf("%s: %s (%w)", cmd.Args[0], strings.TrimPrefix(lastLine(stderr.String()), cmd.Args[0]+": "), err)
}

// Full returns the error for a pool without enough space.
func Full(detail string) error {
	return problem.New(problem.Exhausted, "", "the pool is full: %s", detail).WithRemedy("delete volumes or snapshots, or extend the pool")
}

// ExitCode returns the exit status in an error of Run, or -1.
func ExitCode(err error) int {
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return exit.ExitCode()
	}
	return -1
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	text = text[strings.LastIndexAny(text, "\r\n")+1:]
	if i := strings.LastIndex(text, "}: "); i >= 0 {
		text = text[i+3:] // QEMU repeats its JSON argument
	}
	return text[:min(len(text), 500)]
}

// Abandonable runs f in a goroutine, and returns early if ctx is cancelled. It is for system calls
// that hang with their storage.
func Abandonable(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
