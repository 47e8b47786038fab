package berthv1

import "slices"

// CapabilityStopped is the driver capability to keep a VM stopped.
const CapabilityStopped = "stopped"

// ConditionStopped is the TaskState.condition of a stopped VM.
const ConditionStopped = "stopped"

// The values of PowerAllocRequest.action.
const (
	PowerStop   = "stop"
	PowerStart  = "start"
	PowerReboot = "reboot"
)

// The results of Alloc.PowerState.
const (
	PowerStopping  = "stopping"
	PowerStopped   = "stopped"
	PowerStarting  = "starting"
	PowerRebooting = "rebooting"
)

// CanStop reports whether the task is a VM that can be kept stopped.
func (x *Task) CanStop() bool { return x.GetLifecycle().GetHook() == "" && x.traits().canStop() }

func (defaultTraits) canStop() bool { return false }
func (qemuTraits) canStop() bool    { return true }
func (mockTraits) canStop() bool    { return true }

// PowerObstacle returns why the instances of a group of the job cannot be stopped, or "".
func (x *Job) PowerObstacle(g *Group) string {
	switch {
	case !slices.ContainsFunc(g.GetTasks(), (*Task).CanStop):
		return "the group has no VM"
	case x.GetType() != Job_service:
		return "only the VMs of a service job can be stopped, and this is a " + x.GetType().String() + " job"
	case x.GetGang() || g.GetGang():
		return "the members of a gang work together"
	}
	return ""
}

// StartsStopped reports whether a new instance is created without booting it.
func (x *PowerPolicy) StartsStopped() bool { return x.GetInitial() == "stopped" }

// StopsWithGuest reports whether a VM stays stopped after its guest has powered off.
func (x *PowerPolicy) StopsWithGuest() bool { return x.GetOnGuestShutdown() == "stop" }

// Inherited returns the state without the orders that concern only its own allocation, or nil for nil.
func (x *Power) Inherited() *Power {
	if x == nil {
		return nil
	}
	return &Power{Off: x.GetOff(), Sequence: x.GetSequence(), Timeout: x.GetTimeout(), ByGuest: x.GetByGuest()}
}

// PoweredOff reports whether the instance's desired power state is off.
func (a *Alloc) PoweredOff() bool { return a.GetPower().GetOff() }

// Stopped reports whether the allocation has a stopped VM's grant: no CPU, memory or devices.
func (a *Alloc) Stopped() bool { return a.GetAssignment().GetStopped() }

// Dormant reports whether the allocation's tasks must not run: it is powered off, or has yet to
// regain its resources.
func (a *Alloc) Dormant() bool { return a.PoweredOff() || a.Stopped() }

// Halted reports whether the agent has confirmed the latest stop, so that no task has a process.
func (a *Alloc) Halted() bool {
	return a.PoweredOff() && len(a.GetTasks()) > 0 && !slices.ContainsFunc(a.GetTasks(), func(t *TaskState) bool {
		return t.GetPhase() != TaskState_dead && !(t.GetPower().GetOff() && t.GetPower().GetSequence() == a.GetPower().GetSequence())
	})
}

// PowerState returns one of the PowerStopping constants, or "" if the allocation is not stopped
// and has no power change in progress.
func (a *Alloc) PowerState() string {
	power := a.GetPower()
	switch {
	case power == nil || a.Terminal() || !a.Wanted():
		return ""
	case a.Halted() && a.Stopped():
		return PowerStopped
	case power.GetOff() && a.Stopped() && !a.Ran():
		return "" // its disks are being prepared
	case power.GetOff():
		return PowerStopping
	case a.Stopped() || slices.ContainsFunc(a.GetTasks(), func(t *TaskState) bool { return t.GetPhase() != TaskState_dead && t.GetPower().GetOff() }):
		return PowerStarting
	case a.GetStatus() == Alloc_running && slices.ContainsFunc(a.GetTasks(), func(t *TaskState) bool {
		return t.GetPhase() != TaskState_dead && t.GetPower().GetSequence() < power.GetRebootSequence()
	}):
		return PowerRebooting
	}
	return ""
}
