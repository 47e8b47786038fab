// Package taskfile reads and writes files in a task's directory for the allocation hooks. The task
// controls that directory, so no operation follows a symlink out of it.
package taskfile

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// Private is a mode for Write: 0600 if the task's user can be made the owner, otherwise 0644.
const Private = fs.ModeExclusive

// RecordDir returns the directory where hooks record what they wrote for a task.
func RecordDir(d drivers.Dirs) string { return filepath.Join(filepath.Dir(d.State), "files") }

// Write atomically replaces a file below dir.
func Write(dir, name string, text []byte, perms fs.FileMode, user string) error {
	name = path.Clean(name)
	if !fs.ValidPath(name) || name == "." {
		return problem.New(problem.Invalid, "", "%.80q is not a file in the task's directory", name).
			WithRemedy(`use a relative path such as "conf/app.conf"`)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return fmt.Errorf("opening the task's directory: %w", err)
	}
	defer root.Close()
	if err := makeParents(root, path.Dir(name)); err != nil {
		return fmt.Errorf("creating the directory of %.80s: %w", name, err)
	}
	// Tasks may write different files to the allocation directory concurrently.
	temp := path.Join(path.Dir(name), fmt.Sprintf(".berth-new-%08x", crc32.ChecksumIEEE([]byte(name))))
	if err := root.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("replacing %.80s: %w", name, err)
	}
	f, err := root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("writing %.80s: %w", name, err)
	}
	_, err = f.Write(text)
	if old, statErr := root.Lstat(name); statErr == nil && !IsNumeric(user) && perms != Private {
		owner := old.Sys().(*syscall.Stat_t) // the driver has resolved the name
		user = fmt.Sprintf("%d:%d", owner.Uid, owner.Gid)
	}
	err = errors.Join(err, setOwner(f, user, perms), f.Sync(), f.Close())
	if err == nil {
		err = root.Rename(temp, name)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("writing %.80s: %w", name, err), root.Remove(temp))
	}
	return nil
}

// Read reads a regular file of at most limit bytes below dir.
func Read(dir, name string, limit int64) ([]byte, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	f, err := root.OpenFile(path.Clean(name), os.O_RDONLY|unix.O_NONBLOCK, 0) // do not block on a FIFO
	if err != nil {
		return nil, err
	}
	defer f.Close()
	switch info, err := f.Stat(); {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%.80s is not a regular file", name)
	case info.Size() > limit:
		return nil, fmt.Errorf("%.80s exceeds the limit of %d bytes", name, limit)
	}
	return io.ReadAll(io.LimitReader(f, limit))
}

// makeParents creates directories that are world-writable, like the task's directory.
func makeParents(root *os.Root, dir string) error {
	if dir == "." {
		return nil
	}
	if err := makeParents(root, path.Dir(dir)); err != nil {
		return err
	}
	err := root.Mkdir(dir, 0o777)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return root.Chmod(dir, 0o777) // override the umask
}

// IsNumeric reports whether user is "uid" or "uid:gid", which Write can apply without the driver.
func IsNumeric(user string) bool { return user != "" && strings.Trim(user, "0123456789:") == "" }

// setOwner sets a file's mode, and its owner if user is numeric. Only drivers can resolve user
// names, which may come from an image.
func setOwner(f *os.File, user string, perms fs.FileMode) error {
	uid, gid, _ := strings.Cut(user, ":")
	u, userErr := strconv.ParseUint(uid, 10, 31)
	g, err := strconv.ParseUint(gid, 10, 31)
	if err != nil {
		g = u
	}
	owned := userErr == nil && f.Chown(int(u), int(g)) == nil // Chown fails without root
	switch {
	case perms != Private:
		return f.Chmod(perms)
	case owned:
		return nil
	}
	return f.Chmod(0o644)
}
