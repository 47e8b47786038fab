package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// binder binds groups to volumes in pools.
type binder struct {
	view  volumerules.State
	fleet *scheduler.Fleet
	now   time.Time
	// listening is the time since which the leader has been able to receive heartbeats.
	listening time.Time
	// pending holds the allocations with volumes that are not in view yet.
	pending []*berthv1.Alloc
	// retry is the earliest time at which a wait for a silent node ends, or zero.
	retry time.Time
	// transient is set if each bound group is used only before the next change of its volumes' claims.
	transient bool
}

// bindSet binds a set's group for its next instance.
func (b *binder) bindSet(set *askSet) {
	if set.unbound == nil {
		return
	}
	var held *berthv1.Assignment
	if set.resizes {
		held = set.asks[0].Previous.GetAssignment()
	}
	set.group = b.bind(set.unbound, &set.asks[0], held)
}

// resolve returns a binding for each volume of an ask's instance, which is nil unless the volume is in a pool.
func (b *binder) resolve(key scheduler.GroupKey, gang bool, ask *reconcile.Ask, held *berthv1.Assignment) []*volumerules.Binding {
	namespace := key.Namespace
	claimant := &volumerules.Claimant{
		Alloc: &berthv1.Alloc{Namespace: namespace, Job: key.Job, Group: key.Group, Index: ask.Index, PreviousAlloc: ask.Previous.GetId(), Incoming: ask.Incoming},
		Gang:  gang, Moves: ask.Moves, Pending: b.pending, Now: b.now,
		Silence: func(n *berthv1.Node) time.Time {
			return slices.MaxFunc([]time.Time{n.GetStatusTime().AsTime(), b.listening}, time.Time.Compare)
		},
	}
	if ask.Replaces {
		claimant.Ignored = ask.Previous.GetId()
	}
	bindings := make([]*volumerules.Binding, len(ask.Group.GetVolumes()))
	for i, request := range ask.Group.GetVolumes() {
		if !volumerules.InPool(b.view, request, namespace) {
			continue
		}
		if grant := held.Volume(namespace, volumerules.GrantOf(request, namespace, ask.Index).GetName()); grant != nil {
			bindings[i] = &volumerules.Binding{Grant: grant}
		} else {
			bindings[i] = volumerules.Bind(b.view, claimant, request)
		}
	}
	return bindings
}

// bind returns g for the instance of an ask. The instance keeps the claims in held, which may be nil.
func (b *binder) bind(g *scheduler.Group, ask *reconcile.Ask, held *berthv1.Assignment) *scheduler.Group {
	bindings := b.resolve(g.Key, g.Gang, ask, held)
	bound := b.describeAll(bindings, ask.Group, held != nil)
	if !slices.ContainsFunc(bindings, isFloating) || held != nil || ask.Node != "" {
		return g.WithVolumes(bound)
	}
	if unmoved := g.WithVolumes(bound); ask.Preferred == "" && b.fits(unmoved) {
		return unmoved
	}
	return b.gather(g, bindings, ask)
}

func isFloating(b *volumerules.Binding) bool { return b != nil && b.Floating }

// fits reports whether an instance of a group can be placed now.
func (b *binder) fits(g *scheduler.Group) bool {
	placements, _ := scheduler.Place(b.fleet, []*scheduler.Ask{{Group: g, Count: 1, Silent: true}})
	for _, p := range placements {
		b.fleet.Undo(g, p)
	}
	return len(placements) > 0
}

// gather returns g for an instance whose floating volumes follow it. An instance without a preferred
// node is bound to the node of one of them if it fits there, so that less data is copied.
func (b *binder) gather(g *scheduler.Group, bindings []*volumerules.Binding, ask *reconcile.Ask) *scheduler.Group {
	floating := slices.DeleteFunc(slices.Clone(bindings), func(x *volumerules.Binding) bool { return !isFloating(x) })
	for _, x := range floating {
		x.Float()
	}
	slices.SortStableFunc(floating, func(x, y *volumerules.Binding) int { return cmp.Compare(y.NeedsMiB, x.NeedsMiB) })
	for _, x := range floating {
		x.NodeID = x.Volume.GetNodeId()
		if atHome := g.WithVolumes(b.describeAll(bindings, ask.Group, false)); ask.Preferred == "" && b.fits(atHome) {
			return atHome
		}
		x.NodeID = ""
	}
	return g.WithVolumes(b.describeAll(bindings, ask.Group, false))
}

// describeAll converts an instance's bindings, which may be nil. inPlace is set if the instance is running.
func (b *binder) describeAll(bindings []*volumerules.Binding, spec *berthv1.Group, inPlace bool) []*scheduler.BoundVolume {
	bound := make([]*scheduler.BoundVolume, len(bindings))
	for i, binding := range bindings {
		if binding == nil {
			continue
		}
		bound[i] = b.describe(binding, func(nodeID string) (mib uint64) {
			for _, other := range bindings[:i+1] {
				if other != nil && other.Grant.GetPool() == binding.Grant.GetPool() {
					mib += other.NeedsOn(nodeID)
				}
			}
			if binding.Grant.GetPool() == volumerules.LocalPool {
				mib += spec.GetDiskMib()
			}
			return mib
		})
		if inPlace && binding.Volume != nil && binding.NeedsMiB > 0 {
			bound[i].Blocked = binding.Grant.Describe() + " would have to move"
		}
	}
	return bound
}

// describe converts a binding for the scheduler. needs returns the space that the instance needs in its pool on a node.
func (b *binder) describe(binding *volumerules.Binding, needs func(nodeID string) uint64) *scheduler.BoundVolume {
	name, pool := binding.Grant.GetName(), binding.Grant.GetPool()
	out := &scheduler.BoundVolume{Grant: binding.Grant, NodeID: binding.NodeID, NodeName: cmp.Or(b.view.Node(binding.NodeID).GetName(), binding.NodeID)}
	out.Uncontested = b.transient && binding.NodeID == ""
	switch {
	case binding.Err != nil:
		out.Blocked, out.Remedy = binding.Err.Reason, binding.Err.Remedy
		if !binding.Retry.IsZero() && (b.retry.IsZero() || binding.Retry.Before(b.retry)) {
			b.retry = binding.Retry
		}
	case binding.NeedsMiB > 0:
		space := volumerules.SpaceOf(b.view, volumerules.PoolNamed(b.view, pool))
		space.Granted = func(id string) uint64 {
			n := b.view.Node(id)
			return n.GetHardware().GetDiskMib() - min(n.GetHardware().GetDiskMib(), n.GetVolumeMib()+b.fleet.Free(id).DiskMiB)
		}
		full := fmt.Sprintf("storage pool %s has no space for the %d MiB of volume %s", pool, binding.NeedsMiB, name)
		out.Refusals = map[string]string{}
		for n := range b.view.Nodes("") {
			if reason := binding.Refuses(n.GetId()); reason != "" {
				out.Refusals[n.GetId()] = reason
			} else if binding.NeedsOn(n.GetId()) > 0 && space.Free(n.GetId()) < needs(n.GetId()) {
				out.Refusals[n.GetId()] = full
			}
		}
	case binding.Volume.GetNodeId() != "":
		out.Remedy = fmt.Sprintf("volume %s is on node %s: make that node available, run berth volume move, or set follow so that drains move the volume", name, out.NodeName)
	}
	return out
}
