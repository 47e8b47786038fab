package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// vmPolicy returns the policy by which a group's VMs are overcommitted, or nil. An external scheduler
// grants what the spec requests.
func vmPolicy(view *state.View, spec *berthv1.Job, group *berthv1.Group) *berthv1.NodePoolPolicy {
	if IsExternal(spec) || !slices.ContainsFunc(group.GetTasks(), (*berthv1.Task).HasVirtualCPUs) {
		return nil
	}
	return fleetkind.PoolPolicy(view.Resource, spec.GetNodePool())
}

// applyPoolChange recompiles all groups and retries the blocked jobs if a pool's ratio for VMs has
// changed. Existing grants keep their size.
func (l *Loop) applyPoolChange(c *state.Change, now time.Time) {
	before, _ := c.Before().(*berthv1.Resource)
	after, _ := c.Item().(*berthv1.Resource)
	if cmp.Or(after, before).GetKind() != fleetkind.NodePool.Name {
		return
	}
	old, next := fleetkind.NodePool.Spec(before), fleetkind.NodePool.Spec(after)
	if old.GetVmCpuRatio() == next.GetVmCpuRatio() && old.GetVmMemoryRatio() == next.GetVmMemoryRatio() {
		return
	}
	for _, j := range l.jobs {
		j.spec = nil
	}
	l.wakeWhere(now, "", func(j *job) bool {
		j.explained = time.Time{}
		return true
	})
}
