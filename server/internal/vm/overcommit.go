package vm

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func overcommitsMemory(view *state.View, pool string) bool {
	return fleetkind.MemoryRatio(view.Resource, pool) > 1
}

// newVMHasBalloon follows the spec, which may be nil. By default, a VM has a balloon if its pool overcommits memory.
func newVMHasBalloon(view *state.View, spec *berthv1.VM) bool {
	if spec != nil && spec.Balloon != nil {
		return spec.GetBalloon()
	}
	return overcommitsMemory(view, spec.GetNodePool())
}

// balloon decides on a new VM's balloon. Later, only the spec changes that, because it needs a restart.
func (x resolver) balloon() error {
	if x.spec.Balloon != nil {
		x.resolved.Balloon = x.spec.GetBalloon()
	} else if x.isNew() {
		x.resolved.Balloon = x.resolved.GetBalloon() || newVMHasBalloon(x.View, x.spec)
	}
	return nil
}

// describeMemory adds how much of a VM's memory is overcommitted, and how much it uses. a holds the VM's grant.
func (x *reader) describeMemory(info *berthv1.VMInfo, i instance, a *berthv1.Alloc) {
	for _, grant := range a.GetAssignment().GetTasks() {
		if grant.GetTask() == info.GetTask() {
			info.OvercommittedMib = grant.GetOvercommittedMib()
		}
	}
	if info.GetOvercommittedMib() == 0 {
		if !a.Stopped() && overcommitsMemory(x.view, i.job.GetNodePool()) {
			info.OvercommitObstacle = cmp.Or(i.group.OvercommitObstacle(i.task), "it has not been started or moved since the pool began to overcommit")
		}
		return
	}
	vms := x.Telemetry.Memory(a.GetNodeId(), time.Now()).GetVms()
	if at := slices.IndexFunc(vms, func(m *berthv1.VMMemory) bool { return m.GetAllocId() == a.GetId() && m.GetTask() == info.GetTask() }); at >= 0 {
		if info.MemoryUse = vms[at]; vms[at].GetPaused() {
			info.Reason = "its host is short of memory"
		}
	}
}
