package storage

import (
	"errors"
	"fmt"
	"os"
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
