//go:build linux

package hostos

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// DieWithParent returns attributes with which a child is killed when the thread that started it exits.
func DieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// Locked reports whether another open file holds a lock on a byte of f.
func Locked(f *os.File, offset int64) bool {
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: offset, Len: 1}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}
