// Package atomicfile replaces files atomically, for agents, drivers, servers and the CLI.
//
// Readers see either the old content or the new, and a failed write leaves the old file intact.
// Concurrent writers need no lock: the last one to finish wins. Symbolic links at the file's name
// are replaced, never followed, so the file may be in a directory that a task can write to.
//
// A crash can leave a hidden temporary file with the extension TempExt, which code that lists the
// directory must skip. A write to the same directory deletes it once it is an hour old.
//
// google/renameio and moby/sys/atomicwriter always sync the file, which is too slow for some
// callers, and do not delete the temporary files that a crash leaves.
package atomicfile

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// TempExt is the extension of temporary files.
const TempExt = ".tmp"

const (
	tempPattern = ".berth-atomic-*" + TempExt
	// staleAge is the age at which a temporary file is assumed to have no writer.
	staleAge = time.Hour
	// maxScan is how many directory entries a write searches for stale temporary files.
	maxScan = 10000
)

// Durability selects what a file holds after a crash of the host. A crash of only the process
// leaves the old content or the new at every level.
type Durability int

const (
	// SyncFile syncs the content before the rename. The file holds the old content or the new.
	SyncFile Durability = iota
	// SyncDir also syncs the directory after the rename. The file holds the new content.
	SyncDir
	// NoSync syncs nothing. The file may be empty or incomplete, so this level is for caches and for
	// state that a reboot invalidates.
	NoSync
)

// Write creates or replaces the file at path, whose directory must exist. The new file belongs to
// the calling user and has the given mode. After an error the old file is unchanged, unless only
// the directory sync failed.
func Write(path string, data []byte, mode fs.FileMode, durability Durability) error {
	return Stream(path, mode, durability, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// Stream is like Write for content that write produces.
func Stream(path string, mode fs.FileMode, durability Durability, write func(io.Writer) error) error {
	dir := filepath.Dir(path)
	removeTemps(dir, staleAge)
	if err := replace(path, mode, durability, write); err != nil {
		if pathErr, ok := errors.AsType[*fs.PathError](err); ok && isTemp(pathErr.Path) {
			pathErr.Path = path // the temporary name means nothing to users
		}
		return err
	}
	if durability != SyncDir {
		return nil
	}
	return Sync(dir)
}

func isTemp(path string) bool {
	ok, _ := filepath.Match(tempPattern, filepath.Base(path))
	return ok
}

func replace(path string, mode fs.FileMode, durability Durability, write func(io.Writer) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), tempPattern)
	if err != nil {
		return err
	}
	err = write(f)
	if err == nil && mode != 0o600 { // CreateTemp's mode; some file systems refuse chmod
		err = f.Chmod(mode)
	}
	if err == nil && durability != NoSync {
		err = f.Sync()
	}
	closeErr := f.Close()
	if err = cmp.Or(err, closeErr); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // on failure, a later write deletes it
	}
	return err
}

// Clean deletes the temporary files in dir regardless of their age, so that an otherwise empty
// directory can be removed. A concurrent Write to dir may fail.
func Clean(dir string) { removeTemps(dir, 0) }

// removeTemps deletes the temporary files in dir that are at least minAge old. It ignores errors,
// which must not prevent a write.
func removeTemps(dir string, minAge time.Duration) {
	// The trailing slash makes the open fail, rather than block, if dir is a FIFO.
	d, err := os.Open(dir + "/")
	if err != nil {
		return
	}
	defer d.Close()
	names, _ := d.Readdirnames(maxScan)
	for _, name := range names {
		if !isTemp(name) {
			continue
		}
		temp := filepath.Join(dir, name)
		if info, err := os.Lstat(temp); err == nil && max(time.Since(info.ModTime()), 0) >= minAge {
			_ = os.Remove(temp)
		}
	}
}
