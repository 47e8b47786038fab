package cgroup

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// pruneTimeout bounds how long Tidy waits for holds to be released.
const pruneTimeout = time.Minute

// Hold prevents Tidy, in any process on the host, from removing the shared groups until release is
// called. Callers use it while they create and join a group. The lock is taken on the first
// hierarchy's root directory, so there is no lock file to clean up.
func (h *Host) Hold() (release func()) {
	unlock, _ := h.flock(unix.LOCK_SH)
	return unlock
}

// flock locks the hierarchies across processes. With LOCK_NB, ok is false if another
// holder conflicts. If the kernel does not support the lock, nothing is locked.
func (h *Host) flock(how int) (unlock func(), ok bool) {
	if len(h.hierarchies) == 0 {
		return func() {}, true
	}
	dir, err := os.Open(h.hierarchies[0].mount)
	if err != nil {
		return func() {}, true
	}
	for err = unix.Flock(int(dir.Fd()), how); errors.Is(err, unix.EINTR); {
		err = unix.Flock(int(dir.Fd()), how)
	}
	return func() { _ = dir.Close() }, !errors.Is(err, unix.EWOULDBLOCK)
}

// Tidy removes the named groups and the parent if they are empty, so that an idle host has
// no cgroups left.
//
// A hold may belong to a process that uses a different parent and will never clean up this one, so
// Tidy waits for holds to be released. It does not wait if the parent contains another group,
// because Tidy is called again when that group is removed.
func (h *Host) Tidy(names ...string) {
	if h.undelegated != nil {
		h.undelegated.Tidy(names...)
	}
	deadline := time.Now().Add(pruneTimeout)
	for !h.tryPrune(names) && h.hasOnly(names) && time.Now().Before(deadline) {
		time.Sleep(5 * time.Millisecond)
	}
}

// tryPrune removes the named groups and the parent if they are empty. While a Hold is in effect,
// it removes nothing and returns false.
func (h *Host) tryPrune(names []string) bool {
	unlock, ok := h.flock(unix.LOCK_EX | unix.LOCK_NB)
	defer unlock()
	if !ok {
		return false
	}
	for i := range h.hierarchies {
		for _, name := range names {
			_ = os.Remove(h.Group(name).dir(&h.hierarchies[i]))
		}
		_ = os.Remove(h.hierarchies[i].mount + "/" + h.parent)
		_ = os.Remove(h.hierarchies[i].mount + "/" + h.parent + idleSuffix)
	}
	return true
}

// hasOnly reports whether the parent exists and contains no groups other than the named ones.
func (h *Host) hasOnly(names []string) bool {
	entries, err := os.ReadDir(h.hierarchies[0].mount + "/" + h.parent)
	return err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return e.IsDir() && !slices.ContainsFunc(names, func(name string) bool { return escape(name) == e.Name() })
	})
}
