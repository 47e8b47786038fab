//go:build linux

package stepd

import (
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// These messages are Slurm's, because users and their tools search a job's output for them.

// outOfMemory is the status of a job that has lost a process to its memory limit, but whose script has succeeded.
const outOfMemory = syscall.WaitStatus(125 << 8)

func report(message string) { _, _ = os.Stderr.WriteString("slurmstepd: error: " + message + "\n") }

func (l *Launch) reportCancelled(now time.Time) {
	cause := ""
	if text, _ := os.ReadFile(Dir + "/" + CauseFile); len(text) > 0 {
		cause = " DUE TO " + string(text)
	}
	if l.JobID != "" {
		report("*** JOB " + l.JobID + " ON " + l.Node + " CANCELLED AT " + now.Format("2006-01-02T15:04:05") + cause + " ***")
	}
}

// checkMemory returns a failure if the kernel has killed any process of the task, even though the script may have
// ignored that.
func (l *Launch) checkMemory(status syscall.WaitStatus) syscall.WaitStatus {
	own, _ := os.ReadFile("/proc/self/cgroup")
	kills := oomKills(string(own), "/sys/fs/cgroup", l.Image)
	if kills == 0 || l.JobID == "" {
		return status
	}
	report("Detected " + strconv.Itoa(kills) + " oom-kill event(s) in StepId=" + l.JobID + ".batch. Some of your processes may have been killed by the cgroup out-of-memory handler.")
	if status == 0 {
		return outOfMemory
	}
	return status
}

// oomKills returns the counter of the memory cgroup in own, the content of /proc/self/cgroup. An exec task has the host's
// hierarchy at mount, whose root counts other processes too. A container may have its own cgroup there.
func oomKills(own, mount string, container bool) int {
	var files []string
	for line := range strings.Lines(own) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, path, _ := strings.Cut(rest, ":")
		paths := []string{path}
		if container {
			paths = append(paths, "")
		}
		for _, path := range paths {
			switch controllers {
			case "memory":
				files = append(files, "/memory"+path+"/memory.oom_control")
			case "":
				files = append(files, path+"/memory.events")
			}
		}
	}
	for _, file := range files {
		if text, err := os.ReadFile(mount + file); err == nil {
			_, count, _ := strings.Cut("\n"+string(text), "\noom_kill ")
			count, _, _ = strings.Cut(count, "\n")
			n, _ := strconv.Atoi(count) // 0 if the kernel has no counter
			return n
		}
	}
	return 0
}
