// Package bmc controls a machine through its baseboard management controller, over IPMI 2.0 or
// Redfish.
//
// A Client owns the single command connection to one BMC. It serializes and rate-limits commands,
// because some BMCs hang after a burst, and repeats those that a busy BMC refuses. Commands preempt
// the reading of sensors and logs. What a BMC advertises takes precedence over its vendor's name;
// vendors.go lists the exceptions.
//
// Errors are problems that name the BMC, include its own message and never contain its password:
// Denied for rejected credentials, Unavailable for a BMC that is busy or does not respond, and
// Unsupported for a missing feature. The conductor and `berth machine check` are the only callers.
package bmc

import (
	"context"
	"time"
)

// Power is a machine's power state as its BMC reports it.
type Power string

// The power states. A machine that is still powering on or off is in state Changing.
const (
	On       Power = "on"
	Off      Power = "off"
	Changing Power = "changing"
)

// Action is a power command.
type Action string

// The power commands. PowerOff cuts the power; Shutdown asks the operating system to halt.
const (
	PowerOn  Action = "on"
	PowerOff Action = "off"
	Shutdown Action = "shutdown"
	Reset    Action = "reset"
)

// Device is a boot device.
type Device string

// The boot devices. NoOverride stands for the firmware's own boot order.
const (
	NoOverride Device = "none"
	Network    Device = "pxe"
	Disk       Device = "disk"
	CD         Device = "cd" // virtual media
	Other      Device = "other"
)

// Boot overrides the firmware's boot order.
type Boot struct {
	Device Device
	// Persistent applies the override to every boot instead of only the next one.
	Persistent bool
	// Firmware is the boot mode that the operator asked for: "bios", "uefi", or "" to keep the
	// machine's mode.
	Firmware string
	// Inspected is the mode in which the machine was last seen to boot, or "". It is used if the
	// BMC needs a mode and reports none.
	Inspected string
}

// Info describes a BMC and its machine. Any field may be empty.
type Info struct {
	Vendor, Model, Firmware, SystemUUID string
	CipherSuite                         int
}

// Sensor is one sensor reading.
type Sensor struct {
	Name string
	// Value is nil if the sensor has no reading.
	Value *float64
	Unit  string
	// Status is "ok", "warning", "critical" or "unknown".
	Status string
}

// Event is an entry of the system event log.
type Event struct {
	ID       string
	Time     time.Time
	Severity string
	Message  string
}

// MaxEvents is the number of most recent event log entries that Events returns.
const MaxEvents = 200

// stepper runs one request of a long read at low priority. It cancels and later repeats a request
// that would delay a command.
type stepper func(ctx context.Context, request func(context.Context) error) error

// noRequest is a step that only waits for running commands and keeps the session open.
func noRequest(context.Context) error { return nil }

// protocol is a connection to a BMC. Methods that take a stepper run concurrently with the others,
// and use the connection only inside steps. The others are not called concurrently.
type protocol interface {
	connect(ctx context.Context) error
	close()
	info(ctx context.Context) (Info, error)
	power(ctx context.Context) (Power, error)
	setPower(ctx context.Context, action Action) error
	setBoot(ctx context.Context, boot Boot) (readBack Device, err error)
	watts(ctx context.Context) (*float64, error)
	// serial returns the IPMI service that carries the serial console.
	serial(ctx context.Context) (*ipmi, error)

	sensors(ctx context.Context, step stepper) ([]Sensor, error)
	events(ctx context.Context, step stepper) ([]Event, error)
	// probes returns the protocol's read-only tests, which add their responses to r.
	probes(step stepper, r *report) []probe
}
