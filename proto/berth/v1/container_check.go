package berthv1

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// hostNamespace is the pid_mode or ipc_mode that selects the node's namespace.
const hostNamespace = "host"

var ulimitNames = []string{
	"as", "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile", "nproc", "rss",
	"rtprio", "rttime", "sigpending", "stack",
}

// namespacedSysctls are the prefixes of kernel parameters that do not affect the host.
var namespacedSysctls = []string{"net.", "fs.mqueue.", "kernel.shm", "kernel.msg", "kernel.sem", "kernel.domainname"}

// Ulimit parses the named entry of Ulimits. Unlimited is math.MaxUint64.
func (x *ContainerConfig) Ulimit(name string) (soft, hard uint64, err error) {
	if !slices.Contains(ulimitNames, name) {
		return 0, 0, fmt.Errorf("unknown ulimit %q; the names are %s", name, strings.Join(ulimitNames, ", "))
	}
	value := x.GetUlimits()[name]
	var limits []uint64
	for _, text := range strings.SplitN(value, ":", 2) {
		n, err := strconv.ParseUint(text, 10, 64)
		if text == "-1" {
			n = math.MaxUint64
		} else if err != nil {
			return 0, 0, fmt.Errorf(`invalid ulimit %q; use a number, -1 or "SOFT:HARD"`, value)
		}
		limits = append(limits, n)
	}
	soft, hard = limits[0], limits[len(limits)-1]
	if soft > hard {
		return 0, 0, fmt.Errorf("invalid ulimit %q: the soft limit exceeds the hard limit", value)
	}
	return soft, hard, nil
}

// Check calls report for each value that is invalid on any node. Servers check a job at
// submission, and the driver checks it again after interpolation.
func (x *ContainerConfig) Check(hostNetwork bool, report func(field, value, reason string)) {
	if dir := x.GetWorkDir(); dir != "" && !path.IsAbs(dir) {
		report("work_dir", dir, fmt.Sprintf("working directory %q is not an absolute path", dir))
	}
	if s := x.GetSeccomp(); s != "" && s != "default" && s != "unconfined" && !strings.HasPrefix(strings.TrimSpace(s), "{") {
		report("seccomp", s, `seccomp must be "default", "unconfined" or a JSON profile, such as file("seccomp.json")`)
	}
	for _, name := range slices.Sorted(maps.Keys(x.GetUlimits())) {
		if _, _, err := x.Ulimit(name); err != nil {
			report("ulimits", x.GetUlimits()[name], err.Error())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(x.GetSysctls())) {
		if !slices.ContainsFunc(namespacedSysctls, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
			report("sysctls", name, fmt.Sprintf("sysctl %q is not namespaced; set it on the node", name))
		} else if hostNetwork && strings.HasPrefix(name, "net.") {
			report("sysctls", name, fmt.Sprintf(`sysctl %q would change the host's network; give the group a network block, in a mode other than "host"`, name))
		}
	}
	x.checkHostAccess(report)
	if x.GetCpuMaxMilli() > 0 && x.GetCpuHardLimit() {
		report("cpu_max", "", "cpu_max and cpu_hard_limit both set the CPU quota; remove one")
	}
	taken := map[string]bool{}
	mountPoint := func(field, dir string) {
		if !path.IsAbs(dir) || path.Clean(dir) == "/" {
			report(field, dir, fmt.Sprintf("mount point %q is not an absolute path below /", dir))
		} else if taken[path.Clean(dir)] {
			report(field, dir, fmt.Sprintf("duplicate mount point %q", dir))
		}
		taken[path.Clean(dir)] = true
	}
	for i, m := range x.GetMounts() {
		mountPoint(fmt.Sprintf("mounts[%d].path", i), m.GetPath())
		if m.GetCreate() && !filepath.IsLocal(m.GetHostPath()) {
			report(fmt.Sprintf("mounts[%d].host_path", i), m.GetHostPath(), "create needs a relative path in the task directory; create other directories on the node")
		}
		if m.GetPropagation() == "rshared" && !x.GetPrivileged() {
			report(fmt.Sprintf("mounts[%d].propagation", i), "rshared", `propagation "rshared" needs privileged = true`)
		}
	}
	for i, m := range x.GetTmpfs() {
		mountPoint(fmt.Sprintf("tmpfs[%d].path", i), m.GetPath())
		if _, err := m.Permissions(); err != nil {
			report(fmt.Sprintf("tmpfs[%d].mode", i), m.GetMode(), err.Error())
		}
	}
}

// checkHostAccess checks the devices, and the settings that conflict with the host's IPC namespace.
func (x *ContainerConfig) checkHostAccess(report func(field, value, reason string)) {
	for _, text := range x.GetDevices() {
		if _, _, _, err := ParseContainerDevice(text); err != nil {
			report("devices", text, err.Error())
		}
	}
	if x.GetIpcMode() != hostNamespace {
		return
	}
	if x.GetShmSizeMib() > 0 {
		report("shm_size", "", `ipc_mode "host" uses the node's /dev/shm; remove shm_size`)
	}
	for _, name := range slices.Sorted(maps.Keys(x.GetSysctls())) {
		if !strings.HasPrefix(name, "net.") && name != "kernel.domainname" {
			report("sysctls", name, fmt.Sprintf(`sysctl %q would change the host, because ipc_mode is "host"; set it on the node`, name))
		}
	}
}

// ParseContainerDevice parses HOST_PATH[:PATH][:PERMISSIONS], an entry of ContainerConfig.Devices.
func ParseContainerDevice(text string) (hostPath, containerPath, permissions string, err error) {
	parts := strings.Split(text, ":")
	permissions = "rwm"
	if last := parts[len(parts)-1]; len(parts) > 1 && last != "" && len(last) <= 3 && strings.Trim(last, "rwm") == "" {
		permissions, parts = last, parts[:len(parts)-1]
	}
	hostPath, containerPath = parts[0], parts[len(parts)-1]
	if len(parts) > 2 || !path.IsAbs(hostPath) || !path.IsAbs(containerPath) {
		return "", "", "", fmt.Errorf(`invalid device %q; use absolute paths and the permissions r, w and m, as in "/dev/ttyUSB0:/dev/modem:rw"`, text)
	}
	return path.Clean(hostPath), path.Clean(containerPath), permissions, nil
}

// Permissions parses Mode.
func (x *ContainerTmpfs) Permissions() (uint32, error) {
	mode, err := strconv.ParseUint(cmp.Or(x.GetMode(), "1777"), 8, 12)
	if err != nil {
		return 0, fmt.Errorf(`invalid mode %q; use octal digits, such as "0750"`, x.GetMode())
	}
	return uint32(mode), nil
}

// NeedsPrivilege reports whether the container only runs on agents that allow privileged containers.
func (x *ContainerConfig) NeedsPrivilege() bool {
	return x.GetPrivileged() || x.GetSeccomp() != "" && x.GetSeccomp() != "default" ||
		x.GetPidMode() == hostNamespace || x.GetIpcMode() == hostNamespace
}

// SharesPIDs reports whether the container is in its group's PID namespace.
func (x *ContainerConfig) SharesPIDs() bool { return x.GetPidMode() == "group" }

// UserNamespaceConflict returns a field that cannot take effect in a user namespace, or "".
func (x *ContainerConfig) UserNamespaceConflict() string {
	switch {
	case x.GetPrivileged():
		return "privileged"
	case x.GetPidMode() == hostNamespace:
		return "pid_mode"
	case x.GetIpcMode() == hostNamespace:
		return "ipc_mode"
	}
	return ""
}
