package stack

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/tree"
)

// The only layer of a shared volume is a bind mount of its directory.

func (s *Stack) bindDirectory() error {
	var flags uintptr
	if s.ReadOnly {
		flags |= tree.ReadOnly
	}
	if s.Confined {
		flags |= tree.Confined
	}
	return tree.Bind(s.Device.Path, s.Mountpoint(), flags)
}

func (s *Stack) unbindDirectory() error {
	tree.Evict(s.Mountpoint())
	if err := tree.Unbind(s.Mountpoint()); err != nil {
		return err
	}
	return storage.RemoveDir(s.private(""))
}

// deadMount holds the errors of a deleted NFS directory, a FUSE client that has exited, and an evicted CephFS client.
var deadMount = []error{unix.ESTALE, unix.ENOTCONN, unix.ESHUTDOWN}

func (s *Stack) checkDirectory() error {
	_, err := os.Stat(s.Mountpoint())
	if slices.Contains(deadMount, errors.Unwrap(err)) {
		return fmt.Errorf("%w: the shared filesystem reports: %w", storage.ErrLost, errors.Unwrap(err))
	}
	return err
}
