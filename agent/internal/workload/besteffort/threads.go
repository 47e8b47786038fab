package besteffort

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"

	"golang.org/x/sys/unix"
)

// Arguments of ioprio_set.
const (
	ioprioWhoProcess = 1
	ioprioIdle       = 3 << 13
)

// maxSweeps is how often a thread gets the settings. A task that is still starting may overwrite them.
const maxSweeps = 2

// confiner applies the settings that the kernel keeps by thread and not by cgroup: the I/O class, the
// OOM score and the resctrl group. Children inherit them. Sweeping the tasks' cgroups works for every
// driver and runtime, and also covers the commands of berth alloc exec.
type confiner struct {
	list  func(taskID string) ([]int, error)
	group resctrlGroup
	log   *slog.Logger

	sweeps    map[int]int // by thread: how often the settings were applied
	lastError string
}

// confine applies the settings to the tasks' new threads. It returns the limits that resctrl enforces.
func (c *confiner) confine(tasks []string, p policy) []string {
	schemata, enforced := c.group.schemata(p)
	if len(tasks) == 0 {
		c.release()
		return enforced
	}
	created, failure := c.group.ensure(schemata)
	if failure != nil {
		enforced = nil
	} else if created {
		c.sweeps = nil
	}
	sweeps := make(map[int]int, len(c.sweeps))
	for _, task := range tasks {
		threads, _ := c.list(task) // a task has no cgroup before it starts
		for _, tid := range threads {
			if sweeps[tid] = min(c.sweeps[tid]+1, maxSweeps); c.sweeps[tid] == maxSweeps || tid == 0 { // 0 is a thread in another PID namespace
				continue
			}
			err := demote(tid)
			if err == nil && len(enforced) > 0 {
				err = c.group.add(tid)
			}
			if failure == nil && !errors.Is(err, unix.ESRCH) && !errors.Is(err, fs.ErrNotExist) {
				failure = err
			}
		}
	}
	if c.sweeps = sweeps; failure != nil && failure.Error() != c.lastError {
		c.lastError = failure.Error()
		c.log.Warn("cannot confine best-effort work", "error", failure)
	}
	return enforced
}

// release removes the resctrl group, which may also be left by a previous agent. The hardware has only a few.
func (c *confiner) release() {
	c.sweeps = nil
	c.group.remove()
}

// demote puts a thread in the idle I/O class, and makes it the OOM killer's first choice.
func demote(tid int) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, uintptr(tid), ioprioIdle); errno != 0 {
		return os.NewSyscallError("ioprio_set", errno)
	}
	return os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", tid), []byte("1000"), 0)
}
