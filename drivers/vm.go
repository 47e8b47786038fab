package drivers

import (
	"context"
	"io"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Capabilities of VM drivers.
const (
	// CapConsole and CapVNC are channels of an Attacher.
	CapConsole Capability = "console"
	CapVNC     Capability = "vnc"
	// CapPause, CapReset, CapPowerdown, CapNMI, CapSuspend and CapFreeze are actions of a Controller.
	CapPause     Capability = "pause"
	CapReset     Capability = "reset"
	CapPowerdown Capability = "powerdown"
	CapNMI       Capability = "nmi"
	CapSuspend   Capability = "suspend"
	CapFreeze    Capability = "freeze"

	CapScreenshot Capability = "screenshot"
	CapSnapshot   Capability = "snapshot"
	CapObserve    Capability = "observe"
	CapMigrate    Capability = "migrate"
)

// Attacher is the interface of CapConsole and CapVNC: bidirectional channels to a running task.
type Attacher interface {
	// Attach connects rw to a channel until either side closes or ctx is cancelled. "console" is
	// the serial console, starting with its scrollback; "vnc" is the display. A console accepts
	// several clients: all receive the output, and all can type.
	Attach(ctx context.Context, id string, channel Capability, rw io.ReadWriter) error
}

// Action is an operation that a Controller performs on a VM.
type Action string

// The actions, each with the capability that it needs.
const (
	ActionPause     Action = "pause"     // CapPause: stop the vCPUs
	ActionResume    Action = "resume"    // CapPause, CapSuspend: continue running
	ActionReset     Action = "reset"     // CapReset: press the reset button
	ActionPowerdown Action = "powerdown" // CapPowerdown: press the power button; the guest may ignore it
	ActionNMI       Action = "nmi"       // CapNMI: trigger a guest crash dump
	ActionSuspend   Action = "suspend"   // CapSuspend: save memory to disk and release all resources
	ActionFreeze    Action = "freeze"    // CapFreeze: freeze the guest's file systems
	ActionThaw      Action = "thaw"      // CapFreeze: thaw them
)

// Controller is the interface of the capabilities that have an Action.
type Controller interface {
	// Control returns when the action is complete. It succeeds if the VM is already in the target
	// state, and returns Conflict if the current state does not allow the action. A paused or
	// suspended task has not exited.
	Control(ctx context.Context, id string, action Action) error
}

// Screenshotter is the interface of CapScreenshot.
type Screenshotter interface {
	// Screenshot returns the task's display as a PNG image.
	Screenshot(ctx context.Context, id string) ([]byte, error)
}

// Snapshotter is the interface of CapSnapshot. Snapshot names are unique per task.
type Snapshotter interface {
	// Snapshot saves a point-in-time state of the task's disks and, on request, its memory. The
	// task keeps running.
	Snapshot(ctx context.Context, id string, req *SnapshotRequest) (*Snapshot, error)
	// Snapshots lists the task's snapshots, oldest first.
	Snapshots(ctx context.Context, id string) ([]*Snapshot, error)
	// Revert restores a snapshot. The task resumes from the saved memory, or restarts if the
	// snapshot has none.
	Revert(ctx context.Context, id string, name string) error
	// DeleteSnapshot deletes a snapshot and frees the data that only it references.
	DeleteSnapshot(ctx context.Context, id string, name string) error
}

// SnapshotRequest specifies a snapshot to create.
type SnapshotRequest struct {
	Name        string
	Description string
	// Memory includes memory and device state.
	Memory bool
	// Consistent makes the guest agent flush and freeze the file systems first. Otherwise the
	// disks are crash-consistent.
	Consistent bool
}

// Snapshot describes a saved snapshot.
type Snapshot struct {
	Name        string    `json:"name"`
	Description string    `json:"description,omitempty"`
	At          time.Time `json:"at"`
	Memory      bool      `json:"memory"`
	Consistent  bool      `json:"consistent"`
	// Bytes is the approximate size on disk.
	Bytes uint64 `json:"bytes"`
}

// Observer is the interface of CapObserve. It reports state changes of a running task.
type Observer interface {
	// Observe calls onChange with the current condition and then with every change, until ctx is
	// cancelled or the task exits.
	Observe(ctx context.Context, id string, onChange func(Condition)) error
}

// Condition is the driver's view of a running task.
type Condition struct {
	// State is "running", "paused", "suspended", "stopped", "panicked", "degraded" or "failing". A failing VM cannot use
	// its disks, for example because the host's disk is full. A degraded one runs, but has lost a shared volume.
	State string
	// Ready reports whether the task meets the readiness condition in its config.
	Ready bool
	// Event is a human-readable description of a new event, such as "guest panicked" or "watchdog:
	// reset"; empty if there is none.
	Event string
	// Hostname, OS and Addresses are reported by the guest; empty if unknown.
	Hostname, OS string
	Addresses    []string
	// Stays is the reason why the task cannot migrate now. It is nil if the task can migrate or
	// the driver is not a Migrator.
	Stays *problem.Error
	// Hardware is a VM's virtual hardware; nil if unknown.
	Hardware *berthv1.VMHardware
}

// DiskReverter is an optional extension of Snapshotter. The plugin protocol does not carry it.
type DiskReverter interface {
	// RevertDisks is like Snapshotter.Revert, but ignores the snapshot's memory.
	RevertDisks(ctx context.Context, id string, name string) error
}
