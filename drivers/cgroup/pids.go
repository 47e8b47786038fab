package cgroup

import (
	"io/fs"
	"path/filepath"
)

// PIDs returns the processes of the group and of its descendants. It omits groups that cannot be read.
func (g *Group) PIDs() (all []int) {
	_ = filepath.WalkDir(g.dir(&g.host.hierarchies[0]), func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			pids, _ := readPIDs(path + "/cgroup.procs")
			all = append(all, pids...)
		}
		return nil
	})
	return all
}
