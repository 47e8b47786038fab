//go:build !linux

package hostos

import (
	"os"
	"syscall"
	"time"
)

// DieWithParent returns nil, because only Linux has a parent death signal.
func DieWithParent() *syscall.SysProcAttr { return nil }

// Locked returns false, because it looks for the open file description locks of Linux.
func Locked(*os.File, int64) bool { return false }

// BirthTime returns the zero time, which means unknown.
func BirthTime(string) time.Time { return time.Time{} }
