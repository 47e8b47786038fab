package storage

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// Mounts returns the mounts at and below dir. It does not access them, so it cannot hang.
func Mounts(dir string) ([]*mountinfo.Info, error) {
	return mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
}

// MountAt returns the mount at path, or nil.
func MountAt(path string) *mountinfo.Info {
	all, _ := mountinfo.GetMounts(mountinfo.SingleEntryFilter(path))
	if len(all) == 0 {
		return nil
	}
	return all[0]
}

// deadMount holds the errors of a deleted NFS directory and of a FUSE client that has exited. deadCephFS adds those of an evicted client.
var (
	deadMount  = []error{unix.ESTALE, unix.ENOTCONN}
	deadCephFS = append([]error{unix.ESHUTDOWN, unix.EACCES, unix.ENOENT}, deadMount...)
)

// CheckMount returns an error that wraps ErrLost if the mount of a shared filesystem will never work again.
// It hangs while the filesystem does.
func CheckMount(mount *mountinfo.Info) (err error) {
	dead, fuse := deadMount, mount.FSType == "fuse.ceph-fuse"
	// An evicted CephFS client answers stat from its cache, so these checks need the metadata server.
	switch {
	case fuse && exec.Command("ls", "-f", filepath.Join(mount.Mountpoint, ".snap")).Run() == nil: // a process cannot exit while it waits for FUSE
	case fuse || mount.FSType == "ceph":
		dead = deadCephFS
		_, err = unix.Getxattr(mount.Mountpoint, "ceph.dir.rbytes", nil)
	default:
		err = unix.Stat(mount.Mountpoint, &unix.Stat_t{})
	}
	if slices.Contains(dead, err) {
		return fmt.Errorf("%w: the shared filesystem reports: %w", ErrLost, err)
	}
	return os.NewSyscallError("checking the shared filesystem", err)
}

// DetachMounts lazily unmounts everything at and below dir.
func DetachMounts(dir string) error {
	all, err := Mounts(dir)
	for _, m := range slices.Backward(all) {
		if failure := unix.Unmount(m.Mountpoint, unix.MNT_DETACH); failure != nil {
			err = errors.Join(err, fmt.Errorf("unmounting %s: %w", m.Mountpoint, failure))
		}
	}
	return err
}

// RemoveDir removes a runtime directory. It fails rather than reach into a mount.
func RemoveDir(dir string) error {
	all, err := Mounts(dir)
	if err != nil {
		return err
	}
	if len(all) > 0 {
		return fmt.Errorf("%s is still mounted", all[0].Mountpoint)
	}
	return os.RemoveAll(dir)
}
