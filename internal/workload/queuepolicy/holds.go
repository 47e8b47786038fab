package queuepolicy

import (
	"time"

	"github.com/berthd/berth/scheduler"
)

const (
	// HoldRenewal is the age at which a hold is replanned.
	HoldRenewal = 10 * time.Second
	// MaxHoldAttempts limits the failed attempts to plan a hold during one placement.
	MaxHoldAttempts = 4
)

// HoldBackoff returns how long jobs of one shape get no hold after a failed attempt to plan one.
// previous is the last result for the shape, or zero.
func HoldBackoff(previous time.Duration) time.Duration {
	return min(max(2*previous, time.Second), 5*time.Minute)
}

// Contested returns the quota that must be free for a job to use need, while a job ahead of it waits
// for held. Only the resources that both use count. isHead is set if capacity is held for the job
// ahead too. Its quota is then reserved even while enough is free.
func Contested(held, need scheduler.Use, isHead bool) scheduler.Use {
	contested := scheduler.Use{Allocs: held.Allocs, DevicesMilli: map[string]uint64{}}
	if need.MemoryMiB+need.CPUMilli > 0 {
		contested.CPUMilli, contested.MemoryMiB = held.CPUMilli, held.MemoryMiB
	}
	if need.BestEffortMiB > 0 {
		contested.BestEffortMilli, contested.BestEffortMiB = held.BestEffortMilli, held.BestEffortMiB
	}
	if need.DiskMiB > 0 {
		contested.DiskMiB = held.DiskMiB
	}
	for kind := range need.DevicesMilli {
		contested.DevicesMilli[kind] = held.DevicesMilli[kind]
	}
	if isHead {
		contested.Add(need)
	}
	return contested
}

// Minus returns a minus b, with each amount clamped to zero.
func Minus(a, b scheduler.Use) scheduler.Use {
	sub := func(x, y uint64) uint64 { return x - min(x, y) }
	rest := scheduler.Use{
		CPUMilli: sub(a.CPUMilli, b.CPUMilli), MemoryMiB: sub(a.MemoryMiB, b.MemoryMiB), DiskMiB: sub(a.DiskMiB, b.DiskMiB),
		Allocs: sub(a.Allocs, b.Allocs), DevicesMilli: map[string]uint64{},
		BestEffortMilli: sub(a.BestEffortMilli, b.BestEffortMilli), BestEffortMiB: sub(a.BestEffortMiB, b.BestEffortMiB),
	}
	for kind, n := range a.DevicesMilli {
		if diff := sub(n, b.DevicesMilli[kind]); diff > 0 {
			rest.DevicesMilli[kind] = diff
		}
	}
	return rest
}
