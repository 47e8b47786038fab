package qemu

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/scheduler/topology"
)

// placeThreads pins each vCPU thread to its core, and all other threads to the emulator's CPUs. It
// runs before the guest starts and after each update. On standby, the cgroup alone places them.
func placeThreads(ctx context.Context, mon *qmp.Monitor, pid int, m *machine.Machine, standby *drivers.Standby) error {
	if standby != nil {
		return nil
	}
	vcpus, err := mon.VCPUs(ctx)
	if err != nil {
		return asProblem(ctx, err)
	}
	cpusByThread := map[int]string{}
	for _, v := range vcpus {
		for _, want := range m.VCPUs {
			if want.Index == v.Index {
				cpusByThread[v.Thread] = want.CPUs
			}
		}
	}
	threads, err := os.ReadDir(filepath.Join("/proc", strconv.Itoa(pid), "task"))
	if err != nil {
		return unavailable("listing QEMU's threads", err)
	}
	for _, entry := range threads {
		thread, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		cpus, isVCPU := cpusByThread[namespacedTID(pid, thread)]
		if !isVCPU {
			cpus = m.Emulator
		}
		if err := pin(thread, cpus); err != nil {
			return unavailable("pinning QEMU's threads", err)
		}
	}
	return nil
}

// namespacedTID returns a thread's ID in QEMU's own PID namespace.
func namespacedTID(pid, thread int) int {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/status", pid, thread))
	for line := range strings.Lines(string(b)) {
		if ids, ok := strings.CutPrefix(line, "NSpid:"); ok {
			fields := strings.Fields(ids)
			if id, err := strconv.Atoi(fields[len(fields)-1]); err == nil {
				return id
			}
		}
	}
	return thread
}

// pin sets a thread's CPU affinity. An empty list leaves the affinity unchanged.
func pin(thread int, cpus string) error {
	if cpus == "" {
		return nil
	}
	list, err := topology.ParseCPUSet(cpus)
	if err != nil {
		return err
	}
	var set unix.CPUSet
	for cpu := range list.All() {
		set.Set(cpu)
	}
	err = unix.SchedSetaffinity(thread, &set)
	if err == unix.ESRCH { //nolint:errorlint // a bare errno
		return nil // the thread has already exited
	}
	if err != nil {
		return fmt.Errorf("on CPUs %s: %w", cpus, err)
	}
	return nil
}
