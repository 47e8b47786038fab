package berthv1

import (
	"cmp"
	"slices"
)

const (
	// CapabilityBestEffort is the driver capability to run a task at idle priority and to throttle it.
	CapabilityBestEffort = "best-effort"
	// EventEvicted is the type of the task event that records the eviction of best-effort work by
	// its agent. It is stored, and must not change.
	EventEvicted = "evicted"
)

// Eviction returns the event with which the agent evicted the task, or nil.
func (t *TaskState) Eviction() *TaskEvent {
	if i := slices.IndexFunc(t.GetEvents(), func(e *TaskEvent) bool { return e.GetType() == EventEvicted }); i >= 0 {
		return t.GetEvents()[i]
	}
	return nil
}

// EvictedByNode reports whether the allocation has failed because its agent evicted it.
func (a *Alloc) EvictedByNode() bool {
	return a.GetStatus() == Alloc_failed && slices.ContainsFunc(a.GetTasks(), func(t *TaskState) bool { return t.Eviction() != nil })
}

// Differs reports whether two offers differ enough to be worth a log entry. Either may be nil.
func (x *BestEffortOffer) Differs(other *BestEffortOffer) bool {
	const leastMilli, leastMiB = 50, 32
	apart := func(a, b, least uint64) bool { return max(a, b)-min(a, b) > max(max(a, b)/10, least) }
	return (x == nil) != (other == nil) || x.GetThrottled() != other.GetThrottled() || !slices.Equal(x.GetResctrl(), other.GetResctrl()) ||
		apart(uint64(x.GetCpuMilli()), uint64(other.GetCpuMilli()), leastMilli) || apart(x.GetMemoryMib(), other.GetMemoryMib(), leastMiB)
}

// BestEffortLimits returns the quota of best-effort work, which defaults to that of other work.
func (x *Quota) BestEffortLimits() (cpuMilli, memoryMiB uint64) {
	return cmp.Or(x.GetBestEffortCpuMilli(), x.GetCpuMilli()), cmp.Or(x.GetBestEffortMemoryMib(), x.GetMemoryMib())
}
