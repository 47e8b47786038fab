// Package tree removes directory trees in which tasks have run.
package tree

import (
	"fmt"
	"os"

	"github.com/moby/sys/mountinfo"
)

// Remove removes dir unless it contains a mount point. Descending into a leftover bind mount
// would delete host files, such as those in /dev.
func Remove(dir string) error {
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err != nil {
		return fmt.Errorf("reading mounts: %w", err)
	}
	if len(mounts) > 0 {
		return fmt.Errorf("%s is still mounted", mounts[0].Mountpoint)
	}
	return os.RemoveAll(dir)
}
