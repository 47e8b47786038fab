package berthv1

import "slices"

// Values of VMHardware.Accel.
const (
	AccelKVM = "kvm"
	AccelTCG = "tcg"
)

// VMHardwareLevel is the feature level from which agents record and report the hardware of VMs.
const VMHardwareLevel = 5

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
	return &VMHardware{Version: x.GetVersion(), MachineType: x.GetMachineType(), GenerationId: x.GetGenerationId(), Accel: x.GetAccel()}
}
