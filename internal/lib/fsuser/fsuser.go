//go:build linux

// Package fsuser lets a daemon that runs as root open files with the rights of a user. The agent and the container
// driver use it for paths in shared directories.
package fsuser

import (
	"errors"
	"fmt"
	"runtime"

	"golang.org/x/sys/unix"
)

// User is a Unix identity.
type User struct {
	UID, GID uint32
	Groups   []uint32
}

// Do calls f on a thread that accesses files as the user. Goroutines that f starts do not.
func (u User) Do(f func() error) error {
	done := make(chan error)
	go func() { done <- u.call(f) }() // its thread ends with it if the credentials cannot be restored
	return <-done
}

func (u User) call(f func() error) error {
	own, err := unix.Getgroups()
	if err != nil {
		return err
	}
	var groups []int
	for _, gid := range u.Groups {
		groups = append(groups, int(gid))
	}
	runtime.LockOSThread()
	if err = setCredentials(int(u.UID), int(u.GID), groups); err == nil {
		err = f()
	}
	if setCredentials(unix.Geteuid(), unix.Getegid(), own) == nil {
		runtime.UnlockOSThread()
	}
	return err
}

// setCredentials changes only the calling thread, as the calls of x/sys do.
func setCredentials(uid, gid int, groups []int) error {
	err := errors.Join(unix.Setgroups(groups), unix.Setfsgid(gid), unix.Setfsuid(uid))
	// The kernel reports no failure of the last two calls, and returns the current ID for an invalid one.
	actualUID, _ := unix.SetfsuidRetUid(-1)
	actualGID, _ := unix.SetfsgidRetGid(-1)
	if err == nil && (actualUID != uid || actualGID != gid) {
		return fmt.Errorf("cannot act as user %d: %w", uid, unix.EPERM)
	}
	return err
}
