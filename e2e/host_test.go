package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// process is a process on the host.
type process struct {
	pid     int
	command string
}

func (p process) String() string { return fmt.Sprintf("%d %s", p.pid, p.command) }

// processes returns the processes that want accepts, excluding zombies.
func processes(want func(dir, command string) bool) []process {
	var found []process
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		data, err := os.ReadFile(filepath.Join(dir, "cmdline"))
		if err != nil || len(data) == 0 {
			continue // exited, a kernel thread or a zombie
		}
		command := string(bytes.TrimSpace(bytes.ReplaceAll(data, []byte{0}, []byte{' '})))
		if pid, _ := strconv.Atoi(filepath.Base(dir)); pid != os.Getpid() && want(dir, command) {
			found = append(found, process{pid, command})
		}
	}
	return found
}

// below matches the processes of a script by their command line or working directory. Shims run in
// their agent's data directory.
func below(work string) func(dir, command string) bool {
	return func(dir, command string) bool {
		cwd, _ := os.Readlink(filepath.Join(dir, "cwd"))
		// The slash keeps "schedule" from matching "scheduler".
		return strings.Contains(command, work+"/") || strings.HasPrefix(cwd+"/", work+"/")
	}
}

// isShim reports whether a command line is that of an exec task's or a container's supervisor.
func isShim(command string) bool {
	return strings.HasPrefix(command, "berth-shim") || strings.Contains(command, "containerd-shim-")
}

// tasksBelow returns the task supervisors of a script's agents.
func tasksBelow(work string) []process {
	mine := below(work)
	return processes(func(dir, command string) bool {
		return isShim(command) && mine(dir, command)
	})
}

// allocsBelow returns the IDs of all allocations that a script's agents have run.
func allocsBelow(work string) []string {
	var ids []string
	for _, pattern := range []string{"allocs", "private"} {
		dirs, _ := filepath.Glob(filepath.Join(work, "*", pattern, "*-*-*-*-*"))
		for _, dir := range dirs {
			ids = append(ids, filepath.Base(dir))
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// cgroupsBelow returns the remaining cgroups of those allocations.
func cgroupsBelow(work string) []string {
	var all []string
	for _, id := range allocsBelow(work) {
		for _, pattern := range []string{"/sys/fs/cgroup/berth.slice*/", "/sys/fs/cgroup/*/berth.slice*/"} {
			groups, _ := filepath.Glob(pattern + id + "*")
			all = append(all, groups...)
		}
	}
	return all
}

// stuck describes each allocation that still has cgroups: its agent's log lines, and the kernel
// state of its processes.
func stuck(work string) string {
	var b strings.Builder
	logs, _ := filepath.Glob(filepath.Join(work, "*.log"))
	lines := map[string]bool{}
	for _, group := range cgroupsBelow(work) {
		id, _, _ := strings.Cut(filepath.Base(group), ".")
		if !lines[id] {
			lines[id] = true
			for _, name := range logs {
				text, _ := os.ReadFile(name)
				for line := range strings.Lines(string(text)) {
					if strings.Contains(line, id) {
						fmt.Fprintf(&b, "%s: %s", filepath.Base(name), line)
					}
				}
			}
		}
		procs, err := os.ReadFile(filepath.Join(group, "cgroup.procs"))
		fmt.Fprintf(&b, "%s: %q %v\n", group, procs, err)
		for pid := range strings.FieldsSeq(string(procs)) {
			if !lines[pid] {
				lines[pid] = true
				stat, _ := os.ReadFile("/proc/" + pid + "/stat")
				stack, _ := os.ReadFile("/proc/" + pid + "/stack")
				fmt.Fprintf(&b, "%s%s", stat, stack)
			}
		}
	}
	return b.String()
}

// leftovers lists the processes, mounts and cgroups that a script left behind.
func leftovers(work string) []string {
	var left []string
	for deadline := time.Now().Add(3 * time.Second); ; time.Sleep(pollInterval) {
		left = left[:0]
		for _, p := range processes(below(work)) {
			left = append(left, "process "+p.String())
		}
		for _, m := range mountsBelow(work) {
			left = append(left, "mount "+m)
		}
		left = append(left, cgroupsBelow(work)...)
		if len(left) == 0 || time.Now().After(deadline) {
			return left
		}
	}
}

// killBelow kills a script's leftover processes, so that they cannot fail other tests.
func killBelow(work string) {
	for _, p := range processes(below(work)) {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", p.pid))
		for _, list := range threads {
			kids, _ := os.ReadFile(list)
			for kid := range strings.FieldsSeq(string(kids)) {
				if n, err := strconv.Atoi(kid); err == nil && isShim(p.command) {
					_ = syscall.Kill(n, syscall.SIGKILL)
				}
			}
		}
		_ = syscall.Kill(p.pid, syscall.SIGKILL)
	}
	for _, mount := range mountsBelow(work) {
		if filepath.Base(mount) == "rootfs" { // of a container
			_ = syscall.Unmount(mount, syscall.MNT_DETACH)
		}
	}
}

// mountsBelow returns the mount points under a directory.
func mountsBelow(dir string) []string {
	data, _ := os.ReadFile("/proc/self/mountinfo")
	var found []string
	for line := range strings.Lines(string(data)) {
		if f := strings.Fields(line); len(f) > 4 && (f[4] == dir || strings.HasPrefix(f[4], dir+"/")) {
			found = append(found, f[4])
		}
	}
	return found
}
