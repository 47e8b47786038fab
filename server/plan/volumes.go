package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/plan/internal/reconcile"
	"github.com/berthd/berth/server/state"
)

// A volume in a storage pool can be claimed from several nodes, which the fleet's accounting per node
// cannot express. The instances of a group with such volumes are therefore placed one at a time, each
// with a copy of the compiled group that is bound to the state of its volumes at that moment.

// volumeDebounce batches the changes that free disk space for jobs that wait for volumes.
const volumeDebounce = 250 * time.Millisecond

// binder binds groups to volumes in pools.
type binder struct {
	view  *state.View
	fleet *scheduler.Fleet
	now   time.Time
	// listening is the time since which the leader has been able to receive heartbeats.
	listening time.Time
	// pending holds the allocations with volumes that are not in view yet.
	pending []*berthv1.Alloc
	// retry is the earliest time at which a wait for a silent node ends, or zero.
	retry time.Time
}

// usesPools reports whether a group claims a volume in a pool.
func usesPools(view *state.View, namespace string, g *berthv1.Group) bool {
	return slices.ContainsFunc(g.GetVolumes(), func(r *berthv1.VolumeRequest) bool { return volumerules.InPool(view, r, namespace) })
}

// splitByVolume gives a set of its own to each instance whose volumes depend on its identity. A
// replacement stops its predecessor first, unless both can use the volumes.
func splitByVolume(view *state.View, namespace string, sets []*askSet) (out []*askSet) {
	for _, set := range sets {
		g := set.asks[0].Group
		if set.compileErr != nil || !usesPools(view, namespace, g) {
			out = append(out, set)
			continue
		}
		set.unbound = set.group
		perInstance := slices.ContainsFunc(g.GetVolumes(), func(r *berthv1.VolumeRequest) bool { return r.GetPerInstance() != nil })
		if set.group.Gang || !perInstance && !slices.ContainsFunc(set.asks, func(a reconcile.Ask) bool { return a.Previous != nil }) {
			out = append(out, set)
			continue
		}
		writes := slices.ContainsFunc(g.GetVolumes(), func(r *berthv1.VolumeRequest) bool { return r.GetAccess() != berthv1.AccessReadOnly })
		for _, ask := range set.asks {
			for i := range ask.Count {
				one, single := *set, ask
				single.Index, single.Count = ask.Index+uint32(i), 1
				one.asks, one.remaining, one.stopsFirst = []reconcile.Ask{single}, 1, set.stopsFirst || ask.Replaces && writes
				out = append(out, &one)
			}
		}
	}
	return out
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

// bind returns g for the instance of an ask. The instance keeps the claims in held, which may be nil.
func (b *binder) bind(g *scheduler.Group, ask *reconcile.Ask, held *berthv1.Assignment) *scheduler.Group {
	namespace := g.Key.Namespace
	claimant := &volumerules.Claimant{
		Alloc: &berthv1.Alloc{Namespace: namespace, Job: g.Key.Job, Group: g.Key.Group, Index: ask.Index, PreviousAlloc: ask.Previous.GetId(), Incoming: ask.Incoming},
		Gang:  g.Gang, Pending: b.pending, Now: b.now,
		Silence: func(n *berthv1.Node) time.Time {
			return slices.MaxFunc([]time.Time{n.GetStatusTime().AsTime(), b.listening}, time.Time.Compare)
		},
	}
	if ask.Replaces {
		claimant.Ignored = ask.Previous.GetId()
	}
	bound, needs := make([]*scheduler.BoundVolume, len(ask.Group.GetVolumes())), map[string]uint64{volumerules.LocalPool: ask.Group.GetDiskMib()}
	for i, request := range ask.Group.GetVolumes() {
		if !volumerules.InPool(b.view, request, namespace) {
			continue
		}
		if grant := held.Volume(namespace, volumerules.GrantOf(request, namespace, ask.Index).GetName()); grant != nil {
			bound[i] = &scheduler.BoundVolume{Grant: grant}
			continue
		}
		binding := volumerules.Bind(b.view, claimant, request)
		needs[binding.Grant.GetPool()] += binding.NeedsMiB
		bound[i] = b.describe(binding, needs[binding.Grant.GetPool()])
		if held != nil && binding.Volume != nil && binding.NeedsMiB > 0 {
			bound[i].Blocked = binding.Grant.Describe() + " would have to move"
		}
	}
	return g.WithVolumes(bound)
}

// describe converts a binding for the scheduler. needs is the space that the instance needs in its pool.
func (b *binder) describe(binding *volumerules.Binding, needs uint64) *scheduler.BoundVolume {
	name, pool := binding.Grant.GetName(), binding.Grant.GetPool()
	out := &scheduler.BoundVolume{Grant: binding.Grant, NodeID: binding.NodeID, NodeName: cmp.Or(b.view.Node(binding.NodeID).GetName(), binding.NodeID)}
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
			} else if space.Free(n.GetId()) < needs {
				out.Refusals[n.GetId()] = full
			}
		}
	case binding.Volume.GetNodeId() != "":
		out.Remedy = fmt.Sprintf("volume %s is on node %s: make that node available, run berth volume move, or set follow so that drains move the volume", name, out.NodeName)
	}
	return out
}

// bindForSystemJob returns g bound to the nodes that have its volumes, whatever their claims.
func bindForSystemJob(view *state.View, g *scheduler.Group, spec *berthv1.Group) *scheduler.Group {
	if !usesPools(view, g.Key.Namespace, spec) {
		return g
	}
	bound := make([]*scheduler.BoundVolume, len(spec.GetVolumes()))
	for i, request := range spec.GetVolumes() {
		grant := request.Grant(g.Key.Namespace)
		if v := volumerules.Find(view, grant.GetNamespace(), grant.GetName()); v != nil {
			grant.Pool = v.GetState().GetPool()
			bound[i] = &scheduler.BoundVolume{Grant: grant, NodeID: v.GetNodeId(), NodeName: v.GetNodeName()}
		}
	}
	return g.WithVolumes(bound)
}

// binder returns a binder that sees the placements in flight.
func (l *Loop) binder(now time.Time) *binder {
	b := &binder{view: l.view, fleet: l.fleet, now: now, listening: l.silence.Load().since}
	for _, p := range l.pending {
		if len(p.assignment.GetVolumes()) > 0 {
			b.pending = append(b.pending, p.alloc())
		}
	}
	for id, s := range l.resizing { // a disk may be being attached
		if a := l.view.Alloc(id); a != nil && len(s.to.GetVolumes()) > 0 {
			b.pending = append(b.pending, s.resized(a))
		}
	}
	slices.SortFunc(b.pending, func(a, b *berthv1.Alloc) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return b
}

// bindVolumes binds sets for their next instances.
func (l *Loop) bindVolumes(j *job, sets []*askSet) {
	for _, set := range sets {
		if len(set.asks) > 0 && len(set.asks[0].Group.GetVolumes()) > 0 {
			l.volumeJobs[j.key] = true // a volume that is missing now may be created in a pool
		}
		if set.unbound == nil || len(set.asks) == 0 {
			continue
		}
		b := l.binder(j.work.now)
		if b.bindSet(set); !b.retry.IsZero() {
			l.schedule(j, b.retry, berthv1.Evaluation_timer)
		}
	}
}

// wakeVolumeJobs retries the blocked jobs that claim volumes, if a change may affect their bindings.
func (l *Loop) wakeVolumeJobs(c *state.Change, now time.Time) {
	switch c.Table {
	case state.TableVolumes:
		if c.Kind != state.Updated {
			for j := range l.system {
				l.schedule(j, now.Add(systemDebounce), berthv1.Evaluation_node_changed)
			}
		}
	case state.TableAllocs:
		before, after := c.Allocs()
		if len(l.volumeJobs) == 0 || !before.Exists() || before.Ended() || after.Exists() && !after.Terminal() && before.Assignment() == after.Assignment() {
			return
		}
		if len(before.Assignment().GetVolumes()) == 0 {
			now = now.Add(volumeDebounce)
		}
	case state.TableNodes, state.TableNamespaces, state.TableResources:
		now = now.Add(volumeDebounce)
	default:
		return
	}
	for key := range l.volumeJobs {
		j := l.jobs[key]
		if j == nil || !j.busy() && l.blocked.Get(key.inQueue()) == nil {
			delete(l.volumeJobs, key)
		} else if slices.ContainsFunc(l.view.Job(key.namespace, key.name).GetGroups(), func(g *berthv1.Group) bool { return usesPools(l.view, key.namespace, g) }) {
			j.retry = true
			l.schedule(j, now, berthv1.Evaluation_node_changed)
		}
	}
}

// awaitsVolumes reports whether a volume is still being copied off a node, or has yet to follow its instance.
func (l *Loop) awaitsVolumes(node string, overdue bool) bool {
	for v := range l.view.VolumesOn(node) {
		if v.GetState().GetMove() != nil || v.GetSpec().GetFollow() && l.wantsVolume(v, overdue) {
			return true
		}
	}
	return false
}

// wantsVolume reports whether an instance that used a volume on its node is about to be placed again.
// After the drain's deadline, an instance that fits on no other node does not count.
func (l *Loop) wantsVolume(v *berthv1.Volume, overdue bool) bool {
	for a := range l.view.AllocsByNode(v.GetNodeId()) {
		spec := l.view.Job(a.GetNamespace(), a.GetJob())
		g := spec.GroupNamed(a.GetGroup())
		claims := func(r *berthv1.VolumeRequest) bool {
			return volumerules.GrantOf(r, a.GetNamespace(), a.GetIndex()).GetName() == v.GetName()
		}
		if a.GetNamespace() == v.GetNamespace() && spec.GetType() == berthv1.Job_service && !spec.GetStopped() && spec.GetStatus() != berthv1.Job_dead &&
			slices.ContainsFunc(g.GetVolumes(), claims) && int(a.GetIndex()) < scheduler.GroupSize(spec, g) {
			j := l.job(a.GetNamespace(), a.GetJob())
			if overdue && !j.busy() && l.blocked.Get(j.key.inQueue()) != nil {
				return false
			}
			j.holdsDrain = true
			l.drains[v.GetNodeId()] = true // neither the deadline nor a failed placement causes another check
			return true
		}
	}
	return false
}
