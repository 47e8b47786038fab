package cgroup

import "os"

// PIDs returns the processes of the group and of its descendants. It omits groups that cannot be read.
func (g *Group) PIDs() []int { return treePIDs(g.dir(&g.host.hierarchies[0])) }

// treePIDs avoids filepath.WalkDir, because the shim imports this package and must not import path/filepath.
func treePIDs(dir string) []int {
	pids, _ := readPIDs(dir + "/cgroup.procs")
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			pids = append(pids, treePIDs(dir+"/"+e.Name())...)
		}
	}
	return pids
}
