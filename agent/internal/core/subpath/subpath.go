// Package subpath mounts a path below a directory that tasks can change. A driver cannot mount the path itself,
// because a task could replace it with a symlink to the host's files.
package subpath

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

// Dir holds the mounts. It is outside the data directory, where recursive deletions would reach into them.
const Dir Mounts = "/run/berth/subpaths"

// Mounts is a directory with the mounts of each allocation.
type Mounts string

// Mount returns a bind mount of a path in a directory. If create is set, it creates missing directories.
func (m Mounts) Mount(alloc, root, subpath string, create bool) (string, error) {
	if !filepath.IsLocal(subpath) {
		return "", problem.New(problem.Invalid, "volume_mount.subpath", "subpath %q is outside the volume", subpath)
	}
	fd, st, err := openSubpath(root, filepath.Clean(subpath), create)
	if err != nil {
		return "", fmt.Errorf("cannot open subpath %q: %w", subpath, err)
	}
	return bind(fd, &st, m.Target(alloc, root, subpath), subpath)
}

// bind mounts an open file at target, and closes it.
func bind(fd int, st *unix.Stat_t, target, subpath string) (string, error) {
	defer unix.Close(fd)
	var mounted unix.Stat_t
	if unix.Stat(target, &mounted) == nil && mounted.Dev == st.Dev && mounted.Ino == st.Ino {
		return target, nil
	}
	err := errors.Join(unmount(target), os.MkdirAll(filepath.Dir(target), 0o700))
	if err == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR {
		err = os.Mkdir(target, 0o700)
	} else if err == nil {
		err = os.WriteFile(target, nil, 0o600)
	}
	if err == nil {
		err = unix.Mount(fmt.Sprintf("/proc/self/fd/%d", fd), target, "", unix.MS_BIND, "")
	}
	if err != nil {
		return "", fmt.Errorf("cannot mount subpath %q: %w", subpath, err)
	}
	return target, nil
}

// Target returns the result of Mount, without mounting anything.
func (m Mounts) Target(alloc, root, subpath string) string {
	return filepath.Join(string(m), alloc, fmt.Sprintf("%x", sha256.Sum256([]byte(root+"/"+subpath))))
}

// openSubpath returns an O_PATH descriptor of a directory or regular file, without following any
// symlink. A directory that it creates gets the owner and mode of its parent.
func openSubpath(root, subpath string, create bool) (fd int, st unix.Stat_t, err error) {
	const flags = unix.O_PATH | unix.O_CLOEXEC
	if fd, err = unix.Open(root, flags, 0); err != nil {
		return -1, st, err
	}
	err = unix.Fstat(fd, &st)
	for name := range strings.SplitSeq(subpath, "/") {
		parent := fd
		if err == nil && create && unix.Mkdirat(parent, name, 0o700) == nil {
			err = inherit(parent, name, &st)
		}
		if err == nil {
			fd, err = unix.Openat(parent, name, flags|unix.O_NOFOLLOW, 0)
		}
		unix.Close(parent)
		if err != nil {
			return -1, st, err
		}
		if err = unix.Fstat(fd, &st); err == nil && st.Mode&unix.S_IFMT != unix.S_IFDIR && st.Mode&unix.S_IFMT != unix.S_IFREG {
			err = fmt.Errorf("%s is a symbolic link or a special file", name)
		}
	}
	if err != nil {
		unix.Close(fd)
	}
	return fd, st, err
}

func inherit(parent int, name string, from *unix.Stat_t) error {
	fd, err := unix.Openat(parent, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return errors.Join(unix.Fchown(fd, int(from.Uid), int(from.Gid)), unix.Fchmod(fd, from.Mode&0o7777))
}

// Release removes the mounts of an allocation.
func (m Mounts) Release(alloc string) error {
	dir := filepath.Join(string(m), alloc)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil // the allocation has no subpaths
	}
	for _, e := range entries {
		err = errors.Join(err, unmount(filepath.Join(dir, e.Name())))
	}
	return errors.Join(err, os.Remove(dir))
}

// unmount removes a mount and its mount point, if they exist. It never deletes recursively.
func unmount(target string) error {
	_ = unix.Unmount(target, unix.MNT_DETACH) // Remove fails if it is still mounted
	if err := os.Remove(target); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
