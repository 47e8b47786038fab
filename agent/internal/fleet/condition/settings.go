package condition

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Values of Check.Action.
const (
	Taint  = "taint"
	Report = "report"
	Off    = "off"
)

// Settings is the operator's configuration. Zero values select the defaults.
type Settings struct {
	// Root is prepended to Paths and to the paths of proc, sys, dev and var. It defaults to "/".
	Root string
	// Interval is the time between two rounds of checks, by default 5 s.
	Interval time.Duration
	// Paths are directories that must be writable, in addition to the data directory.
	Paths []string
	// Uplinks are the interfaces that must have a link. The default is that of the default route.
	Uplinks []string
	// ReportOnly makes Report the default action of the built-in conditions, except disk pressure and memory shortage.
	ReportOnly bool
	Checks     []Check
}

// Check sets the action of a built-in condition, or defines a condition by Command or KernelLog.
type Check struct {
	Name, Action string
	// Command exits with 0 if the node is healthy and 1 if it has the condition.
	Command           []string
	Interval, Timeout time.Duration
	// KernelLog lists regular expressions for kernel messages.
	KernelLog []string
}

// reportedByDefault lists the conditions that are load or lost redundancy rather than faults, or for
// which the scheduler already avoids the affected driver, device or network.
var reportedByDefault = []string{
	berthv1.ConditionClockSkew, berthv1.ConditionCPUPressure, berthv1.ConditionIOPressure, berthv1.ConditionMemoryPressure,
	berthv1.ConditionGPUFailed, berthv1.ConditionRuntimeHung, berthv1.ConditionBondDegraded, berthv1.ConditionOVNUplinkDown,
	berthv1.ConditionSharedDirMissing, // a mistake in the pool would taint all of its nodes
}

// defines reports whether the operator's own check decides a condition.
func (s *Settings) defines(name string) bool {
	return slices.ContainsFunc(s.Checks, func(c Check) bool { return c.Name == name && len(c.Command)+len(c.KernelLog) > 0 })
}

// Action returns the action of a condition type.
func (s *Settings) Action(name string) string {
	for _, c := range s.Checks {
		if c.Name == name && c.Action != "" {
			return c.Action
		}
	}
	if s.defines(name) {
		return Taint
	}
	relaxed := s.ReportOnly && name != berthv1.ConditionDiskPressure && name != berthv1.ConditionMemoryShortage &&
		slices.Contains(berthv1.BuiltinConditions(), name)
	if relaxed || slices.Contains(reportedByDefault, name) {
		return Report
	}
	return Taint
}
