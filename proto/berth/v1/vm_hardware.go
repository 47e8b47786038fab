package berthv1

import (
	"cmp"
	"slices"
	"strings"
)

// Values of VMHardware.Accel.
const (
	AccelKVM = "kvm"
	AccelTCG = "tcg"
)

// VMHardwareLevel is the feature level from which agents record and report the hardware of VMs.
const VMHardwareLevel = 5

// Values of QemuConfig.HardwareVersion.
const (
	// OriginalHardware is the hardware of the releases before VMHardwareLevel.
	OriginalHardware = 1
	// NewestHardware is the hardware of new VMs.
	NewestHardware = 2
)

// machinePrefixes maps the values of QemuConfig.machine to the common prefix of their versioned types.
var machinePrefixes = map[string]string{"q35": "pc-q35-", "pc": "pc-i440fx-", "virt": "virt-"}

// Chipset returns the value of QemuConfig.machine, or its default for an architecture if it is empty.
func Chipset(machine, arch string) string {
	if arch == "arm64" {
		return cmp.Or(machine, "virt")
	}
	return cmp.Or(machine, "q35")
}

// MachineType returns QEMU's name for a version of a chipset. A microvm has no versions.
func MachineType(chipset, version string) string {
	if prefix, ok := machinePrefixes[chipset]; ok {
		return prefix + version
	}
	return chipset
}

// SplitMachineType is the inverse of MachineType.
func SplitMachineType(machineType string) (chipset, version string) {
	for chipset, prefix := range machinePrefixes { // at most one matches
		if version, ok := strings.CutPrefix(machineType, prefix); ok {
			return chipset, version
		}
	}
	return machineType, ""
}

// MachineVersion returns the version of the machine type, or "".
func (x *VMHardware) MachineVersion() string {
	_, version := SplitMachineType(x.GetMachineType())
	return version
}

// MultiQueue reports whether an interface on a tenant network has several queues with a hardware version.
func (x *QemuNic) MultiQueue(hardwareVersion uint32) bool {
	return x.GetQueues() > 1 || x.GetQueues() == 0 && hardwareVersion > OriginalHardware && cmp.Or(x.GetModel(), "virtio") == "virtio"
}

// VMHost returns what the node reports about the VMs that it can run, or nil.
func (x *Node) VMHost() *VMHost {
	for _, d := range x.GetDrivers() {
		if d.GetVmHost() != nil {
			return d.GetVmHost()
		}
	}
	return nil
}

// LacksKVM reports whether the host refuses VMs of its own architecture because KVM does not work.
func (x *VMHost) LacksKVM() bool { return x.GetKvmProblem() != "" && !x.GetEmulationAllowed() }

// Remedy returns what an operator can do about a host that LacksKVM.
func (x *VMHost) Remedy() string {
	return x.GetKvmRemedy() + "; or set agent.qemu.allow_emulation, for much slower VMs; or remove qemu from agent.drivers"
}

// GuestArch returns the architecture that a VM's config names, or "" for the node's.
func (x *Task) GuestArch() string { return text(x.GetConfig(), "arch") }

// MachineTypeOn returns the machine type that a VM needs on a node of an architecture, or "" if any will do.
// current is the type that the VM has had, or "".
func (x *Task) MachineTypeOn(arch, current string) string {
	chipset := Chipset(text(x.GetConfig(), "machine"), cmp.Or(x.GuestArch(), arch))
	if version := text(x.GetConfig(), "machine_version"); version != "" {
		return MachineType(chipset, version)
	}
	if had, _ := SplitMachineType(current); had == chipset {
		return current
	}
	return ""
}

// VMHardware returns the hardware that an allocation's task has reported, or nil.
func (a *Alloc) VMHardware(task string) *VMHardware {
	if i := slices.IndexFunc(a.GetTasks(), func(t *TaskState) bool { return t.GetTask() == task }); i >= 0 {
		return a.GetTasks()[i].GetHardware()
	}
	return nil
}

// WithoutCPU returns a copy of the hardware without its CPU, or nil if x is nil.
func (x *VMHardware) WithoutCPU() *VMHardware {
	if x == nil {
		return nil
	}
	return &VMHardware{Version: x.GetVersion(), MachineType: x.GetMachineType(), GenerationId: x.GetGenerationId(), RewindTimeMs: x.GetRewindTimeMs(), Accel: x.GetAccel()}
}
