package plan

import (
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// checkLostVolumes refuses a successor whose volumes are on the silent node or cannot be fenced, and
// delays one that waits for a fence.
func (r *restarter) checkLostVolumes(spec *berthv1.Job, s *reconcile.Successor) {
	for _, v := range s.Previous.GetAssignment().GetVolumes() {
		if r.isLocal(v.GetPool()) || v.GetPool() == "" && !r.offeredElsewhere(v, s.Previous) {
			r.tie(s, v)
		}
	}
	if s.Cause != 0 {
		return
	}
	for _, b := range r.bindings(spec, &s.Ask) {
		switch {
		case b == nil || b.Err == nil:
		case b.Retry.IsZero():
			s.Cause, s.Detail = simulator.NeedsFence, b.Err.Reason
		default:
			s.Waits = s.Max(simulator.Waits{Asked: b.Retry.Sub(r.now), Due: b.Retry.Sub(r.now)})
		}
	}
}

// checkDrainedVolumes refuses a successor whose volumes do not follow it.
func (r *restarter) checkDrainedVolumes(spec *berthv1.Job, s *reconcile.Successor) {
	for _, v := range s.Previous.GetAssignment().GetVolumes() {
		if v.GetPool() == "" && !r.offeredElsewhere(v, s.Previous) {
			r.tie(s, v)
		}
	}
	for _, b := range r.bindings(spec, &s.Ask) {
		if b != nil && !b.Floating && b.NodeID == s.Previous.GetNodeId() && r.isLocal(b.Grant.GetPool()) {
			r.tie(s, b.Grant)
		}
	}
}

func (r *restarter) tie(s *reconcile.Successor, v *berthv1.VolumeGrant) {
	if s.Cause != simulator.LocalData {
		s.Cause, s.Detail = simulator.LocalData, v.Describe()+" is only on "+r.state.Node(s.Previous.GetNodeId()).GetName()
	}
}

// offeredElsewhere reports whether a reachable node other than an allocation's has a volume that is in no pool.
func (r *restarter) offeredElsewhere(v *berthv1.VolumeGrant, a *berthv1.Alloc) bool {
	for id, n := range r.state.nodes {
		if id != a.GetNodeId() && !n.Silent() && scheduler.VolumeRefuses(n, v) == "" {
			return true
		}
	}
	return false
}

func (r *restarter) isLocal(pool string) bool {
	local, ok := r.local[pool]
	if !ok {
		local = pool != "" && volumerules.PoolNamed(r.state, pool).Local()
		r.local[pool] = local
	}
	return local
}

// bindings resolves an ask's volumes at the time of the failure or drain.
func (r *restarter) bindings(spec *berthv1.Job, ask *reconcile.Ask) []*volumerules.Binding {
	if len(ask.Group.GetVolumes()) == 0 {
		return nil
	}
	key := scheduler.GroupKey{Namespace: spec.GetNamespace(), Job: spec.GetName(), Group: ask.Group.GetName()}
	return r.binder(spec, ask, r.now).resolve(key, spec.IsGang(ask.Group), ask, nil)
}

// binder returns a binder for an ask that sees the simulated claims on its volumes.
func (r *restarter) binder(spec *berthv1.Job, ask *reconcile.Ask, now time.Time) *binder {
	b := &binder{view: r.state, fleet: r.fleet, now: now, transient: true}
	for _, request := range ask.Group.GetVolumes() {
		grant := volumerules.GrantOf(request, spec.GetNamespace(), ask.Index)
		for _, a := range r.state.claims[volumeKey{grant.GetNamespace(), grant.GetName()}] {
			if !slices.Contains(b.pending, a) {
				b.pending = append(b.pending, a)
			}
		}
	}
	return b
}
