package bench

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
)

// memory is a process's memory usage in bytes.
type memory struct {
	rss     uint64 // resident, including shared pages
	private uint64 // resident and not shared
	pss     uint64 // proportional set size (PSS)
}

// memoryOf reads /proc/<pid>/smaps_rollup, whose values are in KiB (proc(5)).
func memoryOf(pid int) (memory, error) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
	if err != nil {
		return memory{}, fmt.Errorf("reading the memory usage of process %d: %w", pid, err)
	}
	return parseRollup(string(data)), nil
}

func parseRollup(text string) (m memory) {
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) != 3 || fields[2] != "kB" {
			continue
		}
		n, _ := strconv.ParseUint(fields[1], 10, 64)
		switch fields[0] {
		case "Rss:":
			m.rss = n << 10
		case "Pss:":
			m.pss = n << 10
		case "Private_Clean:", "Private_Dirty:":
			m.private += n << 10
		}
	}
	return m
}

// cpuTimeOf sums the first field, in nanoseconds, of each thread's schedstat. The clock ticks of
// /proc/<pid>/stat are too coarse for idle processes.
func cpuTimeOf(pids []int) (total time.Duration) {
	for _, pid := range pids {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
		for _, name := range threads {
			data, _ := os.ReadFile(name) // the thread may have exited
			onCPU, _, _ := strings.Cut(string(data), " ")
			ns, _ := strconv.ParseInt(onCPU, 10, 64)
			total += time.Duration(ns)
		}
	}
	return total
}

// tick is USER_HZ, the time unit of /proc/<pid>/stat. It is 100 Hz on all Go platforms.
const tick = time.Second / 100

// cpuTimeWithChildren returns the CPU time of a process and its exited children.
func cpuTimeWithChildren(pid int) (time.Duration, error) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, fmt.Errorf("reading the CPU time of process %d: %w", pid, err)
	}
	// The name in parentheses may contain any character, and field 3 follows it. Fields 14 to 17
	// are utime, stime, cutime and cstime (proc(5)).
	fields := strings.Fields(string(data[strings.LastIndexByte(string(data), ')')+1:]))
	var ticks int64
	for _, f := range fields[min(11, len(fields)):min(15, len(fields))] {
		n, _ := strconv.ParseInt(f, 10, 64)
		ticks += n
	}
	return time.Duration(ticks) * tick, nil
}

// shims returns the PIDs of the agent's task supervisors, identified by name and directory.
func (h *host) shims() ([]int, error) {
	dir, err := filepath.EvalSymlinks(h.agentDir())
	if err != nil {
		return nil, err
	}
	processes, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return nil, err
	}
	var pids []int
	for _, p := range processes {
		name, _ := os.ReadFile(filepath.Join(p, "cmdline")) // the process may have exited
		cwd, _ := os.Readlink(filepath.Join(p, "cwd"))
		if pid, err := strconv.Atoi(filepath.Base(p)); err == nil && string(name) == "berth-shim\x00" && strings.HasPrefix(cwd, dir+"/") {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

// killShims kills the shims that the agent left behind. Their tasks die with them.
func (h *host) killShims(ctx context.Context) error {
	killed := map[int]bool{}
	for {
		shims, err := h.shims()
		if err != nil {
			return nil //nolint:nilerr // the agent never created its directory
		}
		if len(shims) == 0 {
			break
		}
		for _, pid := range shims {
			killed[pid] = true
			_ = syscall.Kill(pid, syscall.SIGKILL) // fails only if it has already exited
		}
		if delay.Sleep(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("%d tasks could not be killed: %w", len(shims), context.Cause(ctx))
		}
	}
	if len(killed) > 0 {
		return fmt.Errorf("%d tasks had to be killed; their empty cgroups may remain", len(killed))
	}
	return nil
}
