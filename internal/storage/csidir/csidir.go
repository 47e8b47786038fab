// Package csidir locates the directories that an agent shares with the jobs of CSI plugins. The storage
// backend and the container driver both create them, because either may run first. The servers use only NodeKey.
package csidir

import (
	"os"
	"path/filepath"
)

// Root holds the directory NAMESPACE/JOB of each plugin. A reboot empties it.
const Root = "/run/berth/csi"

// NodeKey is the key, in the handle of a volume, of the plugin's ID for the node that last opened the volume.
// The servers set it to the client that an agent reports.
const NodeKey = "node_id"

// CreateOwn creates path if it is the directory of this job.
func CreateOwn(path, namespace, job string) error {
	if namespace == "" || job == "" || path != Root+"/"+namespace+"/"+job || filepath.Clean(path) != path {
		return nil
	}
	return os.MkdirAll(path, 0o700)
}
