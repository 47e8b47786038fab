package agent

import (
	"slices"

	"github.com/berthd/berth/agent/internal/core/runner"
	"github.com/berthd/berth/agent/internal/fleet/condition"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DiskPolicy specifies how the data directory's filesystem is protected.
type DiskPolicy = runner.DiskPolicy

// setDiskPressure publishes the node with or without the disk pressure taint.
func (a *Agent) setDiskPressure(on bool) {
	a.diskPressure.Store(on)
	a.republish()
}

// withPressureTaint returns the configured taints, plus the disk pressure taint if it applies.
func (a *Agent) withPressureTaint(configured []*berthv1.Taint) []*berthv1.Taint {
	if c := a.cfg.Conditions; !a.diskPressure.Load() || c != nil && c.Action(berthv1.ConditionDiskPressure) != condition.Taint {
		return configured
	}
	return append(slices.Clone(configured), &berthv1.Taint{Key: berthv1.TaintDiskPressure})
}
