package atomicfile

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

// Sync makes the content of a file, or the entries of a directory, survive a crash of the host.
// It succeeds on file systems that cannot sync directories, such as some network file systems.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	err = f.Sync()
	readOnly := runtime.GOOS == "windows" && errors.Is(err, fs.ErrPermission) // Windows syncs only what is open for writing
	if readOnly || errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		err = nil
	}
	closeErr := f.Close()
	return cmp.Or(err, closeErr)
}

// Rename is like os.Rename, and also syncs both directories. The caller must have synced the
// content.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	if err := Sync(filepath.Dir(to)); err != nil || filepath.Dir(from) == filepath.Dir(to) {
		return err
	}
	return Sync(filepath.Dir(from))
}

// MkdirAll is like os.MkdirAll, but the directories that it creates survive a crash of the host
// and have the given mode regardless of the umask.
func MkdirAll(dir string, mode fs.FileMode) error {
	dir = filepath.Clean(dir)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || filepath.Dir(dir) == dir {
		return os.MkdirAll(dir, mode) // succeeds for a directory, and otherwise names the cause
	}
	if err := MkdirAll(filepath.Dir(dir), mode); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, mode); err != nil {
		return err
	}
	if info, err := os.Stat(dir); err == nil && info.Mode().Perm() != mode {
		_ = os.Chmod(dir, mode|info.Mode()&fs.ModeSetgid) // some file systems refuse chmod
	}
	if err := Sync(dir); err != nil {
		return err
	}
	return Sync(filepath.Dir(dir))
}
