// Package tree mounts, copies and measures the directory trees of shared volumes and of volumes without a size.
//
// Tenants control a tree's content, and can change it from other nodes at any time. The agent therefore
// reaches into a tree only through a Confined mount, on which the kernel follows no symbolic link and
// opens no device. As in package local, child processes read and write all data.
package tree

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

// The flags for Bind.
const (
	ReadOnly = unix.MS_RDONLY
	Confined = unix.MS_NOSYMFOLLOW | unix.MS_NOEXEC
)

// stNoSymfollow is MS_NOSYMFOLLOW in the result of statfs.
const stNoSymfollow = 0x2000

// Bind mounts a directory without devices and setuid programs. It creates the mount point. It refuses a symbolic link,
// with which a task may have replaced the directory.
func Bind(dir, target string, flags uintptr) error {
	if err := os.MkdirAll(target, 0o700); err != nil {
		return err
	}
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		err = unix.Mount(fmt.Sprintf("/proc/self/fd/%d", fd), target, "", unix.MS_BIND, "")
	}
	if err != nil {
		return fmt.Errorf("binding the volume's directory: %w", err)
	}
	var st unix.Statfs_t
	err = unix.Mount("", target, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_NODEV|unix.MS_NOSUID|flags, "")
	if err == nil {
		err = unix.Statfs(target, &st)
	}
	if err == nil && flags&unix.MS_NOSYMFOLLOW != 0 && st.Flags&stNoSymfollow == 0 { // older kernels ignore the flag
		err = problem.New(problem.Unsupported, "", "reading the files of a volume needs Linux 5.10 or later")
	}
	if err != nil {
		return errors.Join(fmt.Errorf("restricting the volume's mount: %w", err), Unbind(target))
	}
	return nil
}

// Unbind undoes Bind, which may not have run. It does not access the filesystem.
func Unbind(target string) error {
	if err := storage.DetachMounts(target); err != nil {
		return err
	}
	if err := os.Remove(target); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Copy copies a tree, which may be changing, into an empty directory that nothing else writes to. A file
// that is deleted meanwhile may be missing. The mounts are below runDir.
func Copy(ctx context.Context, runDir, from, to string) (err error) {
	prefix := filepath.Join(runDir, fmt.Sprintf("copy-%.8x", sha256.Sum256([]byte(to))))
	source, target := prefix+".from", prefix+".to"
	unbind := func() error { return errors.Join(Unbind(source), Unbind(target)) }
	if err := unbind(); err != nil { // left by a crash
		return err
	}
	defer func() { err = errors.Join(err, unbind()) }()
	if err := errors.Join(Bind(from, source, Confined|ReadOnly), Bind(to, target, Confined)); err != nil {
		return err
	}
	if err := pipeTar(ctx, source, target); err != nil {
		return err
	}
	_, err = storage.Run(ctx, "sync", "-f", target)
	return err
}

// pipeTar uses tar because, unlike cp, it has an exit status for files that changed while it read them.
func pipeTar(ctx context.Context, from, to string) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	pack, unpack := tarCommand(ctx, "--create", "--sparse", "-C", from, "."), tarCommand(ctx, "--extract", "--same-owner", "--same-permissions", "-C", to)
	pack.Stdout, unpack.Stdin = w, r
	packed := make(chan error, 1)
	go func() {
		defer w.Close()
		packed <- storage.Wait(ctx, pack)
	}()
	writeErr := storage.Wait(ctx, unpack)
	r.Close()
	const changed = 1
	readErr := <-packed
	if storage.ExitCode(readErr) == changed {
		readErr = nil
	}
	return cmp.Or(writeErr, readErr)
}
