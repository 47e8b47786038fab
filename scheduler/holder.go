package scheduler

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// Holder is an allocation that holds its grant, with the attributes that preemption and holds
// depend on.
type Holder struct {
	Alloc    *berthv1.Alloc
	Priority uint32
	// Ending is set if the allocation is already stopping. Waiting for it has no cost.
	Ending bool
	// Gang identifies the allocation's gang, if any. GangSize is the gang's number of instances.
	Gang     string
	GangSize int
	// Fixed is set if the allocation must never be preempted.
	Fixed bool
	// Bounded is set if the group has a disruption budget, and Up if the allocation is running.
	// Preempting the allocation counts against the budget only if both are set.
	Bounded, Up bool
	// Deadline is when the allocation reaches its maximum run time. Zero means unknown.
	Deadline time.Time
	// Endless is set if the allocation is not expected to exit. No hold waits for it.
	Endless bool
	// Standby is set if the allocation is out of service. It is the cheapest victim, also for its
	// own job.
	Standby bool
	// Reclaimed is set on a victim that is preempted because it uses borrowed quota.
	Reclaimed bool

	milli, memory uint64
}

// HolderOf returns the holder for an allocation of a job with the given priority. It sets Ending
// if the allocation's desired status is anything other than run. A standby instance ranks one
// priority below its job, so that it yields to active instances of the same priority.
// Best-effort work has priority 0, so that any job may take its ports and disk space.
func HolderOf(a *berthv1.Alloc, priority uint32) Holder {
	h := Holder{Alloc: a, Priority: priority, GangSize: 1, Ending: !a.Wanted(), Up: a.GetStatus() == berthv1.Alloc_running}
	if h.Standby = a.GetStandby(); h.Standby && priority > 0 {
		h.Priority--
	}
	if a.GetAssignment().GetBestEffort() != nil {
		h.Priority = 0
	}
	for _, t := range a.GetAssignment().GetTasks() {
		for _, c := range t.GetCells() {
			h.milli += uint64(c.GetCpuMilli())
			h.memory += c.GetMemoryMib()
			if c.GetCpus() != "" {
				if set, err := topology.ParseCPUSet(c.GetCpus()); err == nil {
					h.milli += 1000 * uint64(set.Count())
				}
			}
		}
	}
	return h
}

// InGroup adjusts the holder for its group, whose job has the given priority. An instance of a time share holds the
// capacity for its next turn, so it keeps that priority on standby.
func (h *Holder) InGroup(g *berthv1.Group, priority uint32) {
	if g.SharesTime(h.Alloc.GetIndex()) {
		h.Standby, h.Priority = false, priority
	}
}

// Milli returns the allocation's shared and exclusive CPU in millicores.
func (h Holder) Milli() uint64 { return h.milli }

// cost returns the priority by which victims are compared.
func (h *Holder) cost() uint32 {
	if h.Standby {
		return 0
	}
	return h.Priority
}

// weight returns the allocation's size as one number: a core counts as 4 GiB, and a device as
// 16 cores.
func (h *Holder) weight() uint64 {
	w := h.milli*4 + h.memory
	for _, t := range h.Alloc.GetAssignment().GetTasks() {
		for _, d := range t.GetDevices() {
			w += 64 * uint64(d.GetShareMilli())
		}
	}
	return w
}
