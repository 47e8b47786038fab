package subpath

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MountAs is like Mount for a directory that exists, and fails unless the user can reach it.
func (m Mounts) MountAs(u *berthv1.UnixUser, alloc, root, subpath string) (string, error) {
	fd, st, err := openAs(u, root, subpath)
	if err != nil {
		return "", err
	}
	return bind(fd, &st, m.Target(alloc, root, subpath), subpath)
}

func openAs(u *berthv1.UnixUser, root, subpath string) (fd int, st unix.Stat_t, err error) {
	if !filepath.IsLocal(subpath) {
		return -1, st, fmt.Errorf("%q is outside %s", subpath, root)
	}
	done := make(chan struct{})
	go func() { // its thread ends with it if the credentials cannot be restored
		defer close(done)
		err = withCredentials(u, func() (err error) {
			fd, st, err = openSubpath(root, filepath.Clean(subpath), false)
			return err
		})
	}()
	if <-done; err == nil && st.Mode&unix.S_IFMT != unix.S_IFDIR {
		unix.Close(fd)
		return -1, st, unix.ENOTDIR
	}
	return fd, st, err
}

// withCredentials calls f while this thread accesses files as the user. The calls of x/sys change only one thread.
func withCredentials(u *berthv1.UnixUser, f func() error) error {
	own, err := unix.Getgroups()
	if err != nil {
		return err
	}
	var groups []int
	for _, gid := range u.GetGroups() {
		groups = append(groups, int(gid))
	}
	runtime.LockOSThread()
	if err = setCredentials(int(u.GetUid()), int(u.GetGid()), groups); err == nil {
		err = f()
	}
	if setCredentials(unix.Geteuid(), unix.Getegid(), own) == nil {
		runtime.UnlockOSThread()
	}
	return err
}

func setCredentials(uid, gid int, groups []int) error {
	err := errors.Join(unix.Setgroups(groups), unix.Setfsgid(gid), unix.Setfsuid(uid))
	// The kernel reports no failure of the last two calls, and returns the current ID for an invalid one.
	actualUID, _ := unix.SetfsuidRetUid(-1)
	actualGID, _ := unix.SetfsgidRetGid(-1)
	if err == nil && (actualUID != uid || actualGID != gid) {
		return fmt.Errorf("cannot act as user %d: %w", uid, unix.EPERM)
	}
	return err
}
