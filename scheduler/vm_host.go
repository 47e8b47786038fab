package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/explain"
)

// vmChecks are the static checks of a group's VMs against a node's VMHost.
type vmChecks struct {
	tasks []*berthv1.Task
	// keepsDisks is set if the VMs of an instance's next allocation are the same ones.
	keepsDisks bool
	// ownVolume is set if those disks are in the instance's volume, on its node.
	ownVolume bool
	after     Predecessor
}

func newVMChecks(job *berthv1.Job, group *berthv1.Group) (c vmChecks) {
	for _, t := range group.GetTasks() {
		if t.HasVirtualCPUs() {
			c.tasks = append(c.tasks, t)
			c.ownVolume = job.KeepsLocalDisks(group.GetName())
			c.keepsDisks = c.keepsDisks || job.KeepsDisks(group.GetName()) || t.SharedStorage() != "" || len(t.VolumeDisks()) > 0
		}
	}
	return c
}

// key covers what failures depends on. It omits the tasks' names, so that VMs can share a view.
func (c *vmChecks) key() string {
	var b strings.Builder
	for _, t := range c.tasks {
		h := c.hardware(t)
		fmt.Fprintf(&b, " vm=%q%t%q", t.GuestArch(), t.NeedsNestingHost(), []string{t.MachineTypeOn("amd64", h.GetMachineType()), t.MachineTypeOn("arm64", h.GetMachineType())})
		fmt.Fprint(&b, hasMounts(t), hasDevices(t), strconv.Quote(cpuModelOf(t)))
		b.WriteString(c.after.hardwareKey(h))
		fmt.Fprint(&b, c.needsVolumeAgent(h))
	}
	return b.String() + c.after.emulatedOn
}

// hardware returns the hardware that a task must keep, or nil.
func (c *vmChecks) hardware(t *berthv1.Task) *berthv1.VMHardware {
	if !c.keepsDisks && !c.after.live {
		return nil
	}
	return c.after.alloc.VMHardware(t.GetName())
}

// needsVolumeAgent reports whether an agent of feature level 4 would wait for the disks of a VM with some hardware. Only
// later agents report hardware. A live migration brings the disks.
func (c *vmChecks) needsVolumeAgent(h *berthv1.VMHardware) bool {
	return h != nil && c.ownVolume && !c.after.live
}

// failures continues staticChecks.failures. It reports whether the caller wants more.
func (c *vmChecks) failures(n *berthv1.Node, yield func(name, detail string) bool) bool {
	for _, t := range c.tasks {
		host, native := n.VMHost(), t.GuestArch() == "" || t.GuestArch() == n.GetArch()
		if native && host.LacksKVM() && n.GetId() != c.after.emulatedOn {
			return yield(explain.KVM, fmt.Sprintf("KVM does not work, and emulation is not allowed: %.160s", host.GetKvmProblem()))
		}
		h := c.hardware(t)
		if h.GetVersion() > berthv1.OriginalHardware && n.AgentFeatureLevel() < berthv1.VMHardwareLevel {
			return yield("agent", "agent must be upgraded to support the VM's hardware")
		}
		if c.needsVolumeAgent(h) && n.AgentFeatureLevel() < berthv1.VMHardwareLevel {
			return yield("agent", "agent must be upgraded to open the instance's volume")
		}
		if host == nil {
			continue // the node's driver decides
		}
		if why := userFailure(n, t); why != "" {
			return yield(explain.VMUser, fmt.Sprintf("%.200s", why))
		}
		if why := c.hardwareFailure(n, t, h); why != "" {
			return yield(explain.VMHardware, why)
		}
	}
	return true
}

func hasMounts(t *berthv1.Task) bool { return len(t.GetVolumeMounts()) > 0 }

func hasDevices(t *berthv1.Task) bool { return len(t.GetResources().GetDevices()) > 0 }

// cpuModelOf returns the name of a VM's CPU model, or "" if it is the default or has a reference that the agent expands.
func cpuModelOf(t *berthv1.Task) string {
	name, _, _ := strings.Cut(t.GetConfig().GetFields()["cpu"].GetStructValue().GetFields()["model"].GetStringValue(), ",")
	if strings.Contains(name, "${") {
		return ""
	}
	return name
}

// LacksCPUModel reports whether a node is known to be unable to run VMs of its own architecture with a QEMU CPU model.
func LacksCPUModel(n *berthv1.Node, name string) bool {
	models := n.GetAttributes()["driver.qemu.cpu_models"]
	return name != "" && models != "" && !slices.Contains(strings.Split(models, ","), name)
}

// userFailure returns why a host cannot run a VM without root, or "".
func userFailure(n *berthv1.Node, t *berthv1.Task) string {
	host := n.VMHost()
	switch {
	case hasMounts(t) && host.GetMountProblem() != "":
		return host.GetMountProblem()
	case hasDevices(t) && host.GetPassthroughProblem() != "" && len(n.GetHardware().GetDevices()) > 0: // otherwise, their lack is the cause
		return host.GetPassthroughProblem()
	}
	return host.GetUserProblem()
}

// hardwareFailure returns why a node cannot provide what a VM asks for, or the hardware h that it has, or "".
func (c *vmChecks) hardwareFailure(n *berthv1.Node, t *berthv1.Task, h *berthv1.VMHardware) string {
	host := n.VMHost()
	switch want := t.MachineTypeOn(n.GetArch(), h.GetMachineType()); {
	case want != "" && !slices.Contains(host.GetMachineTypes(), want):
		return "QEMU lacks the VM's machine type " + want
	case cmp.Or(t.GuestArch(), n.GetArch()) == n.GetArch() && LacksCPUModel(n, cpuModelOf(t)):
		return fmt.Sprintf("node lacks the VM's CPU model %.40s", cpuModelOf(t))
	case t.NeedsNestingHost() && host.GetCpu() != nil && !host.GetCpu().CanNest():
		return "node does not offer nested virtualization"
	case !c.after.live:
	case h.GetAccel() == berthv1.AccelKVM && host.Accel() != berthv1.AccelKVM:
		return "node has no KVM, and the VM runs with it"
	case h.GetCpu() != nil && host.GetCpu() != nil && h.GetAccel() == host.Accel():
		if why := host.GetCpu().Refuses(h.GetCpu()); why != "" {
			return "node " + why
		}
	}
	return ""
}

// Predecessor is the allocation that an instance replaces. The zero value has no effect on placement.
type Predecessor struct {
	alloc *berthv1.Alloc
	live  bool
	// emulatedOn is the node that may keep emulating the VMs although it lacks KVM.
	emulatedOn string
}

// PredecessorOf describes an allocation on a node, which may be nil. live is set if its VMs migrate live.
func PredecessorOf(a *berthv1.Alloc, n *berthv1.Node, live bool) Predecessor {
	p := Predecessor{alloc: a, live: live}
	// A VM that has run without reporting its hardware had an earlier agent, which emulated without permission.
	emulated := slices.ContainsFunc(a.GetTasks(), func(t *berthv1.TaskState) bool { return t.GetStartTime() != nil })
	for _, t := range a.GetTasks() {
		if t.GetHardware() != nil {
			emulated = t.GetHardware().GetAccel() == berthv1.AccelTCG
			break
		}
	}
	if emulated && n.VMHost().LacksKVM() {
		p.emulatedOn = n.GetId()
	}
	return p
}

// Key returns a string that is equal for predecessors with the same effect, and empty if there is none.
func (p Predecessor) Key() string {
	key := p.emulatedOn
	for _, t := range p.alloc.GetTasks() {
		key += p.hardwareKey(t.GetHardware())
	}
	return key
}

func (p Predecessor) hardwareKey(h *berthv1.VMHardware) string {
	if h == nil {
		return ""
	}
	key := fmt.Sprintf(" %d%q", h.GetVersion(), h.GetMachineType())
	if cpu := h.GetCpu(); p.live {
		key += fmt.Sprintf("%q%q%d%q", h.GetAccel(), cpu.GetVendor(), cpu.GetAddressBits(), cpu.GetFeatures())
	}
	return key
}

// Succeeding returns the group for an instance that replaces p.
func (g *Group) Succeeding(p Predecessor) *Group {
	if len(g.checks.vm.tasks) == 0 || p.Key() == "" {
		return g
	}
	c := *g
	c.checks.vm.after = p
	c.checks.computeKey()
	c.compileDomains() // a partition holds only the nodes that pass the checks
	return &c
}
