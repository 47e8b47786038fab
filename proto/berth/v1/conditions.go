package berthv1

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
)

// Built-in values of NodeCondition.Type.
const (
	ConditionBMCAlarm             = "bmc-alarm"
	ConditionBondDegraded         = "bond-degraded"
	ConditionClockSkew            = "clock-skew"
	ConditionConntrackExhausted   = "conntrack-exhausted"
	ConditionCPUPressure          = "cpu-pressure"
	ConditionDescriptorsExhausted = "descriptors-exhausted"
	ConditionDiskPressure         = "disk-pressure"
	ConditionFilesystemHung       = "filesystem-hung"
	ConditionFilesystemReadOnly   = "filesystem-read-only"
	ConditionGPUFailed            = "gpu-failed"
	ConditionIOPressure           = "io-pressure"
	ConditionKernelLockup         = "kernel-lockup"
	ConditionKernelOops           = "kernel-oops"
	ConditionMachineCheck         = "machine-check"
	ConditionMemoryPressure       = "memory-pressure"
	ConditionMemoryShortage       = "memory-shortage"
	ConditionOOMStorm             = "oom-storm"
	ConditionOVNUplinkDown        = "ovn-uplink-down"
	ConditionPIDsExhausted        = "pids-exhausted"
	ConditionRuntimeHung          = "runtime-hung"
	ConditionSharedDirMissing     = "shared-directory-missing"
	ConditionUplinkDown           = "uplink-down"
)

// BuiltinConditions returns the built-in condition types, sorted.
func BuiltinConditions() []string {
	return []string{
		ConditionBMCAlarm, ConditionBondDegraded, ConditionClockSkew, ConditionConntrackExhausted, ConditionCPUPressure, ConditionDescriptorsExhausted,
		ConditionDiskPressure, ConditionFilesystemHung, ConditionFilesystemReadOnly, ConditionGPUFailed, ConditionIOPressure,
		ConditionKernelLockup, ConditionKernelOops, ConditionMachineCheck, ConditionMemoryPressure, ConditionMemoryShortage, ConditionOOMStorm,
		ConditionOVNUplinkDown, ConditionPIDsExhausted, ConditionRuntimeHung, ConditionSharedDirMissing, ConditionUplinkDown,
	}
}

// TaintConditionPrefix and a condition's type form the key of its taint. Like TaintDiskPressure,
// such a taint blocks new placements and never displaces running allocations.
const TaintConditionPrefix = "berth.condition."

// Condition returns the node's condition of the given type, or nil.
func (x *Node) Condition(conditionType string) *NodeCondition {
	for _, c := range x.GetConditions() {
		if c.GetType() == conditionType {
			return c
		}
	}
	return nil
}

// ConditionTypes returns the types of the node's conditions.
func (x *Node) ConditionTypes() (types []string) {
	for _, c := range x.GetConditions() {
		types = append(types, c.GetType())
	}
	return types
}

// SetConditions replaces the node's conditions and their taints. It modifies no slice in place.
func (x *Node) SetConditions(conditions []*NodeCondition) {
	x.Conditions = slices.SortedFunc(slices.Values(conditions), func(a, b *NodeCondition) int { return cmp.Compare(a.GetType(), b.GetType()) })
	x.Taints = slices.DeleteFunc(slices.Clone(x.Taints), func(t *Taint) bool { return strings.HasPrefix(t.GetKey(), TaintConditionPrefix) })
	for _, c := range x.Conditions {
		if !c.GetStopsPlacement() || c.GetType() == ConditionDiskPressure { // which has a taint of its own
			continue
		}
		taint := &Taint{Key: TaintConditionPrefix + c.GetType()}
		if c.GetWidespread() {
			taint.Effect = Taint_avoid
		}
		x.Taints = append(x.Taints, taint)
	}
}

// ServerConditions returns the part of the node's conditions that servers maintain, or nil if
// there is none.
func (x *Node) ServerConditions() *ServerConditions {
	var alarm *NodeCondition
	var widespread []string
	for _, c := range x.GetConditions() {
		if c.GetWidespread() {
			widespread = append(widespread, c.GetType())
		}
		if c.GetType() == ConditionBMCAlarm {
			alarm = proto.CloneOf(c)
			alarm.Widespread = false
		}
	}
	if alarm == nil && widespread == nil {
		return nil
	}
	return &ServerConditions{BmcAlarm: alarm, Widespread: widespread}
}

// SetServerConditions replaces the part of the node's conditions that servers maintain. A nil s
// changes nothing.
func (x *Node) SetServerConditions(s *ServerConditions) {
	if s == nil {
		return
	}
	conditions := slices.DeleteFunc(slices.Clone(x.Conditions), func(c *NodeCondition) bool { return c.GetType() == ConditionBMCAlarm })
	if s.GetBmcAlarm() != nil {
		conditions = append(conditions, s.GetBmcAlarm())
	}
	for i, c := range conditions {
		conditions[i] = proto.CloneOf(c)
		conditions[i].Widespread = slices.Contains(s.GetWidespread(), c.GetType())
	}
	x.SetConditions(conditions)
}
