package scheduler

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
)

// Resize replaces an allocation's grant, on the same node, with the CPU, memory, cores and devices
// that its group now requests. Each task stays in its cells and keeps as many of its cores and
// devices as it can. Ports and disk are unchanged. The node does not have to be eligible for new
// placements. The grant of a standby instance or a stopped VM is replaced by a full one.
//
// On success, the fleet has the new grant, and ChangeAlloc can revert the change. On failure, the
// error is a *Misfit and the fleet is unchanged.
func (f *Fleet) Resize(g *Group, a *berthv1.Alloc) (*berthv1.Assignment, error) {
	to, err := f.resized(g, a)
	if err == nil {
		f.swapGrant(a, to)
	}
	return to, err
}

// CanResize reports whether Resize would succeed.
func (f *Fleet) CanResize(g *Group, a *berthv1.Alloc) bool {
	_, err := f.resized(g, a)
	return err == nil
}

func (f *Fleet) swapGrant(a *berthv1.Alloc, to *berthv1.Assignment) {
	after := a.ShallowCopy()
	after.Assignment = to
	f.ChangeAlloc(a, after)
}

// resized returns the grant that Resize applies.
func (f *Fleet) resized(g *Group, a *berthv1.Alloc) (*berthv1.Assignment, error) {
	slot, ok := f.slots[a.GetNodeId()]
	if !ok {
		return nil, misfit(NodeGone, "node_id", "node %q not found", a.GetNodeId())
	}
	n, old := &f.nodes[slot], a.GetAssignment()
	for _, v := range g.checks.volumes {
		if why := VolumeRefuses(n.node, v); why != "" && old.Volume(v.GetNamespace(), v.GetName()) == nil {
			return nil, misfitOf(problem.New(problem.Conflict, "assignment", "%s", why))
		}
	}
	for _, v := range g.checks.bound {
		if why := v.refuses(n.node); why != "" && old.Volume(v.Grant.GetNamespace(), v.Grant.GetName()) == nil {
			return nil, misfitOf(problem.New(problem.Conflict, "assignment", "%s", why))
		}
	}
	req := g.requestInPlace(n.node, old)
	starts := old.GetStopped() && !req.Stopped
	if starts && n.node.Condition(berthv1.ConditionMemoryShortage).GetStopsPlacement() {
		return nil, misfitOf(problem.New(problem.Conflict, "assignment", "%s is short of memory", n.node.GetName()))
	}
	f.release(slot, old)
	to := activeGrant(old, n.usage)
	var err error
	if starts {
		to, err = f.scratch.fit.Restart(req, n.usage, n.node, old)
	}
	if err == nil {
		to, err = fit.Resize(req, n.usage, n.node, to)
	}
	if err != nil {
		err = misfitOf(err)
	} else {
		more := Growth(old, to)
		if over := f.quotas.OverUse(a.GetNamespace(), &more); over != "" {
			err = misfit(OverQuota, "quota", "%s", over)
		}
	}
	f.hold(slot, old)
	if err != nil {
		return nil, err
	}
	return to, nil
}

// Growth returns how much the usage of each quota resource increases when one assignment is
// replaced by another.
func Growth(from, to *berthv1.Assignment) Use {
	after, before := UseOf(to), UseOf(from)
	return after.minus(&before)
}
