package drivers

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// CapStandby is the capability of a Pager that also honours Task.Standby in Start and Update. It
// requires CapUpdate.
const CapStandby Capability = berthv1.CapabilityStandby

// Standby describes the reduced grant of a task on standby. The task keeps running, keeps its
// memory limit and its CPU quota, and gets a low I/O priority. The exclusive CPUs in Task.Grant
// may belong to another task, and must not be used.
type Standby struct {
	// CPUs is the CPU list that the task shares with others; empty means all CPUs.
	CPUs string
	// CPUMilli is the task's CPU weight in millicores.
	CPUMilli uint32
	// MemoryBytes is the memory that remains granted.
	MemoryBytes uint64
	// SwapBytes is the swap space that the task may use. If it is 0, the task is not paged out.
	SwapBytes uint64
}

// Pager is the interface of CapStandby.
type Pager interface {
	// PageOut moves as much of a task's memory as possible to swap if more than keep bytes are
	// resident, and returns the result. It never kills the task. Cancelling ctx stops it early.
	PageOut(ctx context.Context, id string, keep uint64) (Residency, error)
}

// Residency is the location of a task's memory. ResidentBytes includes page cache.
type Residency struct{ ResidentBytes, SwappedBytes uint64 }
