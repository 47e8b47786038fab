package queuepolicy

import "github.com/berthd/berth/scheduler"

// QuotaHold reserves freed quota for the first waiting job of a namespace, in the same way that
// capacity is held for the head of the queue. A nil QuotaHold holds nothing.
type QuotaHold struct {
	Job  Job
	Need scheduler.Use
	// Order ranks the jobs of the namespace.
	Order Policy
	// IsHead is set if capacity is also held for the job. Its quota is then reserved even while
	// enough is free.
	IsHead bool
}

// CompareForQuota is like Compare for two jobs of one namespace, whether they borrow or not.
func (p Policy) CompareForQuota(a, b Job) int {
	a.Borrows, b.Borrows = false, false
	return p.Compare(a, b)
}

// Blocks reports whether the hold prevents a job of the same namespace from using need.
func (h *QuotaHold) Blocks(ledger *scheduler.Ledger, j Job, need *scheduler.Use) bool {
	return h.Precedes(j) && h.Contests(ledger, need)
}

// Precedes reports whether the holding job is ahead of j.
func (h *QuotaHold) Precedes(j Job) bool { return h != nil && h.Order.CompareForQuota(h.Job, j) < 0 }

// Contests reports whether need includes a resource that the holding job lacks, or would then lack.
func (h *QuotaHold) Contests(ledger *scheduler.Ledger, need *scheduler.Use) bool {
	if h == nil {
		return false
	}
	contested := scheduler.Use{Allocs: h.Need.Allocs, DevicesMilli: map[string]uint64{}}
	if need.MemoryMiB+need.CPUMilli > 0 {
		contested.CPUMilli, contested.MemoryMiB = h.Need.CPUMilli, h.Need.MemoryMiB
	}
	if need.BestEffortMiB > 0 {
		contested.BestEffortMilli, contested.BestEffortMiB = h.Need.BestEffortMilli, h.Need.BestEffortMiB
	}
	if need.DiskMiB > 0 {
		contested.DiskMiB = h.Need.DiskMiB
	}
	for kind := range need.DevicesMilli {
		contested.DevicesMilli[kind] = h.Need.DevicesMilli[kind]
	}
	if h.IsHead {
		contested.Add(*need)
	}
	return ledger.OverUse(h.Job.Namespace, &contested) != ""
}

// LacksQuota reports whether the quota for need is used up, or held for a job ahead of j. Capacity
// is not held for such a job, because the job could not use it.
func (h *QuotaHold) LacksQuota(ledger *scheduler.Ledger, j Job, need *scheduler.Use) bool {
	return ledger.OverUse(j.Namespace, need) != "" || h.Blocks(ledger, j, need)
}

// Attainable reports whether need fits in a namespace's quota once transient has been released.
// Only such a job gets a QuotaHold.
func Attainable(ledger *scheduler.Ledger, namespace string, need, transient scheduler.Use) bool {
	missing := Minus(need, transient)
	return ledger.OverUse(namespace, &missing) == ""
}
