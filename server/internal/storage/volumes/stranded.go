package volumes

import (
	"cmp"
	"context"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// probeGrace is how long an agent that has just connected may take to probe its pools.
const probeGrace = 30 * time.Second

// releaseStranded stops the allocations that wait for a volume which their node cannot open. They are
// then placed again. It returns a positive delay while an allocation may become stranded.
func (m *Manager) releaseStranded(ctx context.Context, view *state.View, v *berthv1.Volume) (again time.Duration, err error) {
	if v.GetState().GetMove() != nil {
		return 0, nil
	}
	pool := v.GetState().GetPool()
	for _, c := range volumerules.Claims(view, v) {
		a, node := c.Alloc, view.Node(c.Alloc.GetNodeId())
		switch refusal := scheduler.PoolRefuses(node, pool); {
		case !a.Wanted():
		case v.GetNodeId() != "":
			if a.GetNodeId() != v.GetNodeId() && !a.Ran() { // its move was cancelled
				err = cmp.Or(m.stop(ctx, a, "volume "+v.GetName()+" did not move to its node"), err)
			}
		case refusal != "" && node.GetStatus() == berthv1.Node_ready:
			again = writerPoll
			if !hasStartedTask(a) && time.Since(node.GetStatusTime().AsTime()) >= probeGrace && Unavailable(view, v) == "" {
				err = cmp.Or(m.stop(ctx, a, "its node cannot open volume "+v.GetName()+": "+refusal), err)
			}
		}
	}
	return again, err
}

// hasStartedTask reports whether an allocation does useful work. An agent itself stops one whose open
// volume is lost.
func hasStartedTask(a *berthv1.Alloc) bool {
	return a.GetStatus() == berthv1.Alloc_running &&
		slices.ContainsFunc(a.GetTasks(), func(t *berthv1.TaskState) bool { return t.GetPhase() == berthv1.TaskState_started })
}
