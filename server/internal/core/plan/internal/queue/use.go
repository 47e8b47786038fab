package queue

import (
	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/scheduler"
)

// Minus returns a minus b, with each amount clamped to zero.
func Minus(a, b scheduler.Use) scheduler.Use { return queuepolicy.Minus(a, b) }

// Covers reports whether a has at least the CPU, memory and devices of b.
func Covers(a, b *scheduler.Use) bool {
	if a.CPUMilli < b.CPUMilli || a.MemoryMiB < b.MemoryMiB {
		return false
	}
	for kind, n := range b.DevicesMilli {
		if a.DevicesMilli[kind] < n {
			return false
		}
	}
	return true
}

// lower reduces each amount of a to at most that of b.
func lower(a *scheduler.Use, b scheduler.Use) {
	a.CPUMilli, a.MemoryMiB = min(a.CPUMilli, b.CPUMilli), min(a.MemoryMiB, b.MemoryMiB)
	a.DiskMiB, a.Allocs = min(a.DiskMiB, b.DiskMiB), min(a.Allocs, b.Allocs)
	a.BestEffortMilli, a.BestEffortMiB = min(a.BestEffortMilli, b.BestEffortMilli), min(a.BestEffortMiB, b.BestEffortMiB)
	for kind, n := range a.DevicesMilli {
		a.DevicesMilli[kind] = min(n, b.DevicesMilli[kind])
	}
}
