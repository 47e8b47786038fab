package stack

import (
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
