// Package device discovers a node's devices and attaches granted devices to tasks.
//
// A Provider supports one family of devices. The Manager merges the providers' devices into the
// node's hardware, and is the allocation hook that attaches and releases them. It records every
// host change on disk before making it, so the change can be undone after a crash.
package device

import (
	"context"
	"slices"
	"strconv"

	cdi "tags.cncf.io/container-device-interface/specs-go"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Kinds of devices that the built-in providers report.
const (
	KindGPU         = "gpu"
	KindMIG         = "mig"
	KindAccelerator = "accelerator"
	KindVF          = "vf"
)

// Provider discovers and prepares one family of devices. Its methods are called concurrently.
type Provider interface {
	// Name identifies the provider in stored claims.
	Name() string
	// Discover returns new Device values and warnings for the operator. It neither blocks nor
	// changes the host. hw is immutable.
	Discover(hw *berthv1.Hardware) (devices []*Device, warnings []string)
	// Prepare makes devices usable by a task. It runs before every start of the task.
	Prepare(ctx context.Context, r *Request) (*cdi.ContainerEdits, error)
}

// Runner is a Provider with background work, such as watching health.
type Runner interface {
	// Run blocks until ctx is cancelled.
	Run(ctx context.Context, host Host)
}

// Host is the part of the Manager that a Runner uses.
type Host interface {
	// Changed schedules another discovery.
	Changed()
	// Lock keeps tasks from claiming PCI functions. It fails if a task holds one of them.
	Lock(functions ...string) (unlock func(), err error)
	// Shared returns the IDs of the devices on which a task has a share.
	Shared() []string
	// Measured reports the processes on such a device. It omits those whose memory is unknown.
	Measured(id string, processes []Process)
}

// Releaser is a Provider that must undo its own changes to a device when a task releases it. The
// Manager restores only driver bindings.
type Releaser interface {
	// Release reverts the change described by the JSON value passed to Grant.SaveUndo.
	Release(undo []byte) error
}

// StatsReader is a Provider that measures utilization.
type StatsReader interface {
	// Stats returns the latest samples without blocking.
	Stats() []*berthv1.DeviceStats
}

// Partitioner is a Provider whose devices can be divided into instances.
type Partitioner interface {
	// Partition replaces the instances of a device. An empty list of profiles removes them.
	Partition(ctx context.Context, host Host, id string, profiles []string) (function string, err error)
}

// Device is a device as its provider reports it.
type Device struct {
	*berthv1.Device
	// Function is the address of the PCI function that provides the device.
	Function string `json:"function,omitempty"`
	// Covers is the PCI vendor ID of a device whose PCI function may be unknown. The device is
	// assumed to overlap every GPU, MIG instance and accelerator of that vendor that other
	// providers report, so that no hardware is offered twice.
	Covers string `json:"covers,omitempty"`
	// Optional devices are offered only if the operator includes them.
	Optional bool `json:"-"`
	// InUse devices are withheld unless a task of this agent holds them.
	InUse bool `json:"-"`
	// Provider is set by the Manager.
	Provider string `json:"provider"`

	failed bool
}

// FromPCI returns a healthy device for a PCI function. Its ID is the PCI address, which stays the
// same across reboots and driver changes.
func FromPCI(kind string, f *berthv1.PciFunction) *Device {
	d := &Device{Function: f.GetAddress(), Device: &berthv1.Device{
		Id: f.GetAddress(), Kind: kind, Model: f.GetModel(), Vendor: f.GetVendor(), Cell: f.GetCell(), Healthy: true,
		PciAddress: f.GetAddress(), PciRoot: f.GetRoot(), IommuGroup: f.GetIommuGroup(),
	}}
	d.Set("pci.vendor", f.GetVendorId())
	d.Set("pci.device", f.GetDeviceId())
	d.Set("pci.switch", f.GetSwitch())
	d.Set("driver", f.GetDriver())
	d.Set("iommu", strconv.FormatBool(f.GetIommuGroup() >= 0))
	if len(f.GetRdmaDevices()) > 0 {
		d.Set("rdma", "true")
	}
	return d
}

// FindFunction returns the PCI function with an address, or nil.
func FindFunction(hw *berthv1.Hardware, address string) *berthv1.PciFunction {
	if i := slices.IndexFunc(hw.GetPci(), func(f *berthv1.PciFunction) bool { return f.GetAddress() == address }); i >= 0 {
		return hw.GetPci()[i]
	}
	return nil
}

// Set sets an attribute unless value is empty.
func (d *Device) Set(attribute, value string) {
	if d.Attributes == nil {
		d.Attributes = map[string]string{}
	}
	if value != "" {
		d.Attributes[attribute] = value
	}
}

// Withhold excludes the device from scheduling. Allocations that hold it keep running.
func (d *Device) Withhold(reason string) {
	if !d.failed {
		d.Healthy, d.HealthReason = false, reason
	}
}

// Occupy is Withhold for a reason that is not a fault, such as the host's own use of the device.
func (d *Device) Occupy(reason string) {
	if d.Healthy {
		d.Set("occupied", "true")
	}
	d.Withhold(reason)
}

// Fail excludes the device from scheduling and fails the allocations that hold it.
func (d *Device) Fail(reason string) { d.Healthy, d.HealthReason, d.failed = false, reason, true }
