//go:build linux

package tasktool

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

const (
	// maxWarningLead is how long before the idle deadline users are warned, or half of a shorter timeout.
	maxWarningLead = 10 * time.Minute
	// busyPercent is the share of one CPU from which a session counts as working.
	busyPercent = 10
	// clockTick is USER_HZ, which is the same on all supported architectures.
	clockTick = 10 * time.Millisecond
)

// idleness decides when an unused session warns and stops.
type idleness struct {
	timeout time.Duration // 0: never
	active  time.Time
	warned  bool

	sampled time.Time
	cpu     time.Duration
}

type idleAction int

const (
	idleContinue idleAction = iota
	idleWarn
	idleStop
)

// interval returns the time between calls of observe, or 0 if there is nothing to observe.
func (i *idleness) interval() time.Duration {
	if i.timeout == 0 {
		return 0
	}
	return min(max(i.timeout/10, 500*time.Millisecond), 10*time.Second)
}

// status returns the part of the Status that observe measures.
func (i *idleness) status() Status {
	if i.timeout == 0 {
		return Status{}
	}
	return Status{LastActivity: i.active, IdleDeadline: i.deadline(), Warned: i.warned}
}

func (i *idleness) lead() time.Duration { return min(i.timeout/2, maxWarningLead) }

func (i *idleness) deadline() time.Time { return i.active.Add(i.timeout) }

// observe takes whether there was input since the last call, and the total CPU time.
func (i *idleness) observe(now time.Time, input bool, cpu time.Duration) idleAction {
	busy := (cpu-i.cpu)*100 >= now.Sub(i.sampled)*busyPercent
	i.sampled, i.cpu = now, cpu
	switch left := i.deadline().Sub(now); {
	case input || busy:
		i.active, i.warned = now, false
	case i.timeout == 0 || left > i.lead():
	case !i.warned:
		// The warning has its full lead, even if the session was frozen until after the deadline.
		i.active, i.warned = now.Add(i.lead()-i.timeout), true
		return idleWarn
	case left <= 0:
		return idleStop
	}
	return idleContinue
}

// cpuTime returns the CPU time of the task's processes, including the children that they have collected.
func cpuTime() (total time.Duration) {
	const firstField, lastField = 11, 14 // utime to cstime, counted after the command's name
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, file := range files {
		stat, _ := os.ReadFile(file) // the process may have exited
		fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
		for i := firstField; i <= lastField && i < len(fields); i++ {
			ticks, _ := strconv.ParseInt(string(fields[i]), 10, 64)
			total += time.Duration(ticks) * clockTick
		}
	}
	return total
}
