// Package csidir locates the directories that an agent shares with the jobs of CSI plugins. The storage
// backend and the container driver both create them, because either may run first.
package csidir

import (
	"os"
	"path/filepath"
)

// Root holds the directory NAMESPACE/JOB of each plugin. A reboot empties it.
const Root = "/run/berth/csi"

// CreateOwn creates path if it is the directory of this job.
func CreateOwn(path, namespace, job string) error {
	if namespace == "" || job == "" || path != Root+"/"+namespace+"/"+job || filepath.Clean(path) != path {
		return nil
	}
	return os.MkdirAll(path, 0o700)
}
