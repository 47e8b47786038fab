package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// vmCPURatio returns the ratio by which a group's VMs are overcommitted, or 0. An external scheduler
// grants what the spec requests.
func vmCPURatio(view *state.View, spec *berthv1.Job, group *berthv1.Group) float64 {
	if IsExternal(spec) || !slices.ContainsFunc(group.GetTasks(), (*berthv1.Task).HasVirtualCPUs) {
		return 0
	}
	return fleetkind.PoolPolicy(view.Resource, spec.GetNodePool()).GetVmCpuRatio()
}

// applyPoolChange recompiles all groups and retries the blocked jobs if a pool's VM CPU ratio has
// changed. Existing grants keep their size.
func (l *Loop) applyPoolChange(c *state.Change, now time.Time) {
	before, _ := c.Before().(*berthv1.Resource)
	after, _ := c.Item().(*berthv1.Resource)
	if cmp.Or(after, before).GetKind() != fleetkind.NodePool.Name ||
		fleetkind.NodePool.Spec(before).GetVmCpuRatio() == fleetkind.NodePool.Spec(after).GetVmCpuRatio() {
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
