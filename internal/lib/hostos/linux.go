//go:build linux

package hostos

import (
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// DieWithParent returns attributes with which a child is killed when the thread that started it exits.
func DieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// Locked reports whether another open file holds a lock on a byte of f.
func Locked(f *os.File, offset int64) bool {
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: offset, Len: 1}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// BirthTime returns when a file was created, or the zero time if that is unknown. It follows no final symbolic link.
func BirthTime(path string) time.Time {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BTIME, &st) != nil || st.Mask&unix.STATX_BTIME == 0 {
		return time.Time{}
	}
	return time.Unix(st.Btime.Sec, int64(st.Btime.Nsec))
}
