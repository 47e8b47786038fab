package inventory

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// rootFS is the file system below a directory, in which absolute symlinks resolve against that
// directory. It opens a file with one system call; os.Root needs two per path element, which
// dominates the time to read sysfs.
type rootFS struct{ dir *os.File }

func (r rootFS) open(name string) (int, error) {
	const flags = unix.O_RDONLY | unix.O_CLOEXEC | unix.O_NONBLOCK // a FIFO in a snapshot must not block
	dir := int(r.dir.Fd())
	if r.dir.Name() != "/" {
		fd, err := unix.Openat2(dir, name, &unix.OpenHow{Flags: flags, Resolve: unix.RESOLVE_IN_ROOT})
		// openat2 needs Linux 5.6, may be blocked by seccomp, and fails during unrelated renames.
		if !errors.Is(err, unix.ENOSYS) && !errors.Is(err, unix.EPERM) && !errors.Is(err, unix.EAGAIN) {
			return fd, err
		}
	}
	return unix.Openat(dir, name, flags, 0)
}

func (r rootFS) Open(name string) (fs.File, error) {
	fd, err := r.open(name)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), filepath.Join(r.dir.Name(), name)), nil
}

// ReadFile returns up to about maxText bytes of a file.
func (r rootFS) ReadFile(name string) ([]byte, error) {
	fd, err := r.open(name)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	var data []byte
	var chunk [4096]byte
	for len(data) < maxText {
		n, err := unix.Read(fd, chunk[:])
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if n <= 0 {
			return data, err
		}
		data = append(data, chunk[:n]...)
	}
	return data, nil
}

func (r rootFS) Stat(name string) (fs.FileInfo, error) {
	return os.Stat(filepath.Join(r.dir.Name(), name))
}

func (r rootFS) Lstat(name string) (fs.FileInfo, error) {
	return os.Lstat(filepath.Join(r.dir.Name(), name))
}

func (r rootFS) ReadLink(name string) (string, error) {
	return os.Readlink(filepath.Join(r.dir.Name(), name))
}
