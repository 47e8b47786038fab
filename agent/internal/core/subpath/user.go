package subpath

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/fsuser"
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
	err = fsuser.User{UID: u.GetUid(), GID: u.GetGid(), Groups: u.GetGroups()}.Do(func() (err error) {
		fd, st, err = openSubpath(root, filepath.Clean(subpath), false)
		return err
	})
	if err == nil && st.Mode&unix.S_IFMT != unix.S_IFDIR {
		unix.Close(fd)
		return -1, st, unix.ENOTDIR
	}
	return fd, st, err
}
