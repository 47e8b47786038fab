package container

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
)

const (
	// reapRounds bounds the work on a check that keeps starting processes.
	reapRounds = 8
	// reapTimeout is how long a process has to reap its killed children.
	reapTimeout = 250 * time.Millisecond
)

// killCommand kills a cancelled command, which leads its own session. containerd would kill only
// that one process. An interactive command loses its process group, so background jobs survive.
//
// A check loses all of its processes, children first: the container's PID 1 is often an
// application that never reaps orphans, and their zombies would count against the PID limit.
func (c *task) killCommand(leader int, check bool) {
	for round := 0; check && round < reapRounds; round++ {
		parents := c.processesOf(leader, true)
		leaves := maps.Clone(parents)
		delete(leaves, leader)
		for _, parent := range parents {
			delete(leaves, parent)
		}
		if len(leaves) == 0 {
			break
		}
		killAll(leaves)
		delay.PollEvery(context.Background(), 5*time.Millisecond, reapTimeout, func() bool { return !anyExists(leaves) })
	}
	killAll(c.processesOf(leader, check))
}

func killAll(pids map[int]int) {
	for pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
	}
}

func anyExists(pids map[int]int) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(pids)), func(pid int) bool { return syscall.Kill(pid, 0) == nil })
}

// processesOf maps the container's processes in the leader's process group to their parents. With
// all, it adds the rest of the session and every descendant.
func (c *task) processesOf(leader int, all bool) map[int]int {
	found, others := map[int]int{}, map[int]int{}
	list, _ := os.ReadFile(c.group.Procs()[0])
	for field := range strings.FieldsSeq(string(list)) {
		pid, _ := strconv.Atoi(field)
		stat, _ := os.ReadFile("/proc/" + field + "/stat")
		var state string
		var parent, group, session int
		if _, err := fmt.Sscan(string(stat[bytes.LastIndexByte(stat, ')')+1:]), &state, &parent, &group, &session); err != nil {
			continue
		}
		if group == leader || all && session == leader {
			found[pid] = parent
		} else if all {
			others[pid] = parent
		}
	}
	for before := 0; before != len(found); {
		before = len(found)
		for pid, parent := range others {
			if _, ok := found[parent]; ok {
				found[pid] = parent
			}
		}
	}
	return found
}
