package plan

import (
	"cmp"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// A volume in a storage pool can be claimed from several nodes, which the fleet's accounting per node
// cannot express. The instances of a group with such volumes are therefore placed one at a time, each
// with a copy of the compiled group that is bound to the state of its volumes at that moment.

// volumeDebounce batches the changes that free disk space for jobs that wait for volumes.
const volumeDebounce = 250 * time.Millisecond

// usesPools reports whether a group claims a volume in a pool.
func usesPools(view volumerules.State, namespace string, g *berthv1.Group) bool {
	return slices.ContainsFunc(g.GetVolumes(), func(r *berthv1.VolumeRequest) bool { return volumerules.InPool(view, r, namespace) })
}

// splitByVolume gives a set of its own to each instance whose volumes depend on its identity. A
// replacement stops its predecessor first, unless both can use the volumes.
func splitByVolume(view volumerules.State, namespace string, sets []*askSet) (out []*askSet) {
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
		writes := slices.ContainsFunc(g.GetVolumes(), func(r *berthv1.VolumeRequest) bool {
			v := volumerules.Find(view, namespace, volumerules.GrantOf(r, namespace, 0).GetName())
			shared := v.GetSpec().GetShared() || volumerules.IsDirectory(v) && !v.GetSpec().GetFollow()
			return r.GetAccess() != berthv1.AccessReadOnly && (!shared || r.GetAccess() != berthv1.AccessShared)
		})
		var byFreedom [anywhere + 1][]*askSet // a freer instance must not take the only node that another can use
		for _, ask := range set.asks {
			for i := range ask.Count {
				one, single := *set, ask
				single.Index, single.Count = ask.Index+uint32(i), 1
				one.asks, one.remaining, one.stopsFirst = []reconcile.Ask{single}, 1, set.stopsFirst || ask.Replaces && writes
				f := freedomOf(view, namespace, g, single.Index)
				byFreedom[f] = append(byFreedom[f], &one)
			}
		}
		out = append(out, slices.Concat(byFreedom[:]...)...)
	}
	return out
}

// freedom tells where an instance's volumes let it run.
type freedom int

const (
	onOneNode freedom = iota
	afterCopy         // its local volumes are floating
	anywhere
)

func freedomOf(view volumerules.State, namespace string, g *berthv1.Group, index uint32) freedom {
	f := anywhere
	for _, r := range g.GetVolumes() {
		grant := volumerules.GrantOf(r, namespace, index)
		if v := volumerules.Find(view, grant.GetNamespace(), grant.GetName()); v.GetNodeId() != "" {
			if !v.GetState().GetFloating() {
				return onOneNode
			}
			f = afterCopy
		}
	}
	return f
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
			grant.Pool, grant.Shared = v.GetState().GetPool(), v.GetSpec().GetShared()
			bound[i] = &scheduler.BoundVolume{Grant: grant, NodeID: v.GetNodeId(), NodeName: v.GetNodeName()}
		}
	}
	return g.WithVolumes(bound)
}

// binder returns a binder that sees the placements in flight.
func (l *Loop) binder(now time.Time) *binder {
	b := &binder{view: l.view, fleet: l.fleet, now: now, listening: l.outages.since()}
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
