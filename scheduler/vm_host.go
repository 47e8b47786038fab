package scheduler

import (
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/explain"
)

// vmChecks are the static checks of a group's VMs against a node's VMHost.
type vmChecks struct {
	// archs has the architecture of each VM, or "" for the node's.
	archs []string
	after Predecessor
}

func newVMChecks(group *berthv1.Group) (c vmChecks) {
	for _, t := range group.GetTasks() {
		if t.HasVirtualCPUs() {
			c.archs = append(c.archs, t.GuestArch())
		}
	}
	return c
}

func (c *vmChecks) key() string {
	if len(c.archs) == 0 {
		return ""
	}
	return fmt.Sprintf(" vm=%q%s", c.archs, c.after.Key())
}

// failures continues staticChecks.failures. It reports whether the caller wants more.
func (c *vmChecks) failures(n *berthv1.Node, yield func(name, detail string) bool) bool {
	if len(c.archs) == 0 {
		return true
	}
	host, native := n.VMHost(), slices.Contains(c.archs, "") || slices.Contains(c.archs, n.GetArch())
	if native && host.LacksKVM() && n.GetId() != c.after.emulatedOn {
		return yield(explain.KVM, fmt.Sprintf("KVM does not work, and emulation is not allowed: %.160s", host.GetKvmProblem()))
	}
	return true
}

// Predecessor is how an allocation's VMs affect the placement of its successor. The zero value has no effect.
type Predecessor struct {
	// emulatedOn is the node that may keep emulating the VMs although it lacks KVM.
	emulatedOn string
}

// PredecessorOf describes an allocation on a node, which may be nil.
func PredecessorOf(a *berthv1.Alloc, n *berthv1.Node) (p Predecessor) {
	for _, t := range a.GetTasks() {
		// A VM that has run without reporting its hardware had an earlier agent, which emulated without permission.
		unreported := t.GetHardware() == nil && t.GetStartTime() != nil
		if n.VMHost().LacksKVM() && (t.GetHardware().GetAccel() == berthv1.AccelTCG || unreported && len(a.GetTasks()) == 1) {
			p.emulatedOn = n.GetId()
		}
	}
	return p
}

// Key returns a string that is equal for predecessors with the same effect, and empty for the zero value.
func (p Predecessor) Key() string { return p.emulatedOn }

// Succeeding returns the group for an instance that replaces p.
func (g *Group) Succeeding(p Predecessor) *Group {
	if len(g.checks.vm.archs) == 0 || p.Key() == "" {
		return g
	}
	c := *g
	c.checks.vm.after = p
	c.checks.computeKey()
	c.compileDomains() // a partition holds only the nodes that pass the checks
	return &c
}
