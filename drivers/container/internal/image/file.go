package image

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/fsuser"
	"github.com/berthd/berth/internal/workload/unixuser"
)

// fileScope is the only requester that sees the images of files. It is not the name of any namespace, so a job
// cannot reach them by their name or digest.
const fileScope = "@file"

// File is a SquashFS or SIF image that a user may read.
type File struct {
	Path string
	User fsuser.User
	// Dirs are the user's shared directories. Symbolic links must not lead out of them.
	Dirs []string
}

// EnsureFile is like Ensure for a file, which is imported again when it changes. Users share its import, but each
// call first opens the file as its own user.
func (s *Store) EnsureFile(ctx context.Context, file File, progress func(string)) (*Image, error) {
	f, err := file.open()
	if err != nil {
		return nil, err
	}
	defer f.Close()
	name, _, err := identify(f)
	if err != nil {
		return nil, err
	}
	ctx = WithRequester(ctx, Requester{Namespace: fileScope, Eager: true})
	return s.ensure(ctx, source{name: name, archive: file.Path, file: &file}, Missing, nil, progress)
}

func (file File) open() (f *os.File, err error) {
	var dirs []string
	for _, dir := range file.Dirs {
		if resolved, err := filepath.EvalSymlinks(dir); err == nil {
			dirs = append(dirs, resolved)
		}
	}
	// A link that leads outside gets one error, whatever is there.
	errUnreachable := errors.New("no such file in the shared directories")
	err = file.User.Do(func() error {
		path, err := filepath.EvalSymlinks(file.Path)
		if err != nil || !unixuser.Within(dirs, path) {
			return errUnreachable
		}
		// The user may have replaced a part of the path since. A FIFO must not block.
		fd, err := unix.Openat2(unix.AT_FDCWD, path, &unix.OpenHow{Flags: unix.O_RDONLY | unix.O_NONBLOCK | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS})
		if err == nil {
			f = os.NewFile(uintptr(fd), path)
		}
		return err
	})
	if err != nil {
		return nil, invalid("cannot read image %s as user %d: %w", file.Path, file.User.UID, err).WithRemedy("name a file that you can read, in a shared directory")
	}
	return f, nil
}

// identify returns the name in containerd of a file's current version, and its size.
func identify(f *os.File) (name string, size int64, _ error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return "", 0, invalid("cannot read image %s: %w", f.Name(), err)
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return "", 0, invalid("image %s is not a regular file", f.Name())
	}
	version := sha256.Sum256(fmt.Appendln(nil, f.Name(), st.Ino, st.Size, st.Ctim.Nano()))
	return fmt.Sprintf("berth.invalid/file:%x", version[:16]), st.Size, nil
}
