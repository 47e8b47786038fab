package inventory

import (
	"path"
	"slices"
	"strings"

	"github.com/berthd/berth/scheduler/topology"
)

// cpuset holds the CPUs and NUMA nodes that the agent's cgroup allows. An empty set allows all.
type cpuset struct{ cpus, mems topology.CPUSet }

func readCpuset(t tree) cpuset {
	mount, v2 := cpusetMount(t)
	if mount == "" {
		return cpuset{}
	}
	group := t.text("proc/self/cpuset")
	for line := range strings.Lines(t.text("proc/self/cgroup")) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if group == "" && len(f) == 3 && (v2 && f[0] == "0" || slices.Contains(strings.Split(f[1], ","), "cpuset")) {
			group = f[2]
		}
	}
	return cpuset{cpusetList(t, mount, group, "cpus"), cpusetList(t, mount, group, "mems")}
}

// cpusetMount returns the mount point of the hierarchy that has the cpuset controller.
func cpusetMount(t tree) (mount string, v2 bool) {
	for line := range strings.Lines(t.text("proc/mounts")) {
		f := strings.Fields(line)
		switch {
		case len(f) < 4:
		case f[2] == "cpuset", f[2] == "cgroup" && slices.Contains(strings.Split(f[3], ","), "cpuset"):
			return strings.TrimPrefix(f[1], "/"), false
		case f[2] == "cgroup2" && mount == "":
			mount = strings.TrimPrefix(f[1], "/")
		}
	}
	return mount, true
}

// cpusetList reads "cpus" or "mems" from the nearest group that has it. A v2 group may lack the
// controller, and a container sees its own group at the mount point.
func cpusetList(t tree, mount, group, list string) topology.CPUSet {
	for dir := path.Clean("/" + group); ; dir = path.Dir(dir) {
		for _, name := range []string{"cpuset." + list + ".effective", "cpuset.effective_" + list, "cpuset." + list, list} {
			if set, err := topology.ParseCPUSet(t.text(path.Join(mount, dir, name))); err == nil && !set.Empty() {
				return set
			}
		}
		if dir == "/" {
			return topology.CPUSet{}
		}
	}
}
