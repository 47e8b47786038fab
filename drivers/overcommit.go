package drivers

import "context"

// Overcommitter is an optional interface of a built-in VM driver, with which the agent manages tasks that have
// TaskGrant.overcommitted_mib. The plugin protocol does not carry it. Its methods return Conflict for a VM that is
// stopped or suspended.
type Overcommitter interface {
	// GuestMemory returns the state of a VM's memory.
	GuestMemory(ctx context.Context, id string) (GuestMemory, error)
	// SetBalloon asks the guest to do without mib of its memory. It does not wait for the guest.
	SetBalloon(ctx context.Context, id string, mib uint64) error
	// SetHeld pauses a VM for lack of memory, or ends that pause. It is independent of a user's pause, and does not
	// follow the VM in a migration.
	SetHeld(ctx context.Context, id string, held bool) error
	// SetMergeable lets the kernel merge the guest's pages with those of every other mergeable process, or unmerges them.
	// A VM starts unmergeable.
	SetMergeable(ctx context.Context, id string, mergeable bool) error
}

// GuestMemory is the state of a VM's memory.
type GuestMemory struct {
	// BalloonMiB is the memory that the guest has given up for SetBalloon.
	BalloonMiB uint64
	// HasDriver is set once the guest has loaded a balloon driver.
	HasDriver bool
	// AvailableMiB is the memory that the guest could do without, by its own recent report; nil if unknown.
	AvailableMiB *uint64
	// Held and Mergeable are as set by the Overcommitter's methods.
	Held, Mergeable bool
	// Exposed is set for a VM that an earlier release started. Its video memory is mergeable until QEMU is replaced.
	Exposed bool
}
