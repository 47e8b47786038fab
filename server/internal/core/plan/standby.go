package plan

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
)

// reduce puts an allocation on standby with a reduced grant. On a node that is overcommitted, the
// allocation keeps its grant.
func (l *Loop) reduce(j *job, b *batch, id string) {
	a := l.view.Alloc(id)
	if a == nil || !a.Wanted() || a.Terminal() || a.Reduced() || l.resizing[id] != nil {
		return
	}
	change := &berthv1.AllocChange{AllocId: id, Standby: new(true)}
	if g := j.work.spec.GroupNamed(a.GetGroup()); g.Resting() && g.SharesTime(a.GetIndex()) {
		if !a.GetStandby() {
			b.addChange(j, change) // settleTimeShares reduces the grant
		}
		return
	}
	group := l.view.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()).GroupNamed(a.GetGroup())
	to, err := l.fleet.Reduce(group, a)
	switch {
	case err == nil:
		change.JobVersion, change.Assignment = a.GetJobVersion(), to
		l.proposeGrant(j, b, a, change)
	case !a.GetStandby():
		b.addChange(j, change)
	}
}

// passing reports whether every service of an allocation could take traffic.
func passing(view *state.View, allocID string) bool {
	for i := range view.ServicesOfAlloc(allocID) {
		if !i.GetReportedReady() && !i.LacksOnlyRole() {
			return false
		}
	}
	return true
}

// serves reports whether an allocation is ready in a service.
func serves(view *state.View, allocID, service string) bool {
	for i := range view.ServicesOfAlloc(allocID) {
		if i.GetService() == service {
			return i.GetReady()
		}
	}
	return false
}

// hasStandby reports whether any group of a job wants standby instances.
func hasStandby(spec *berthv1.Job) bool {
	return slices.ContainsFunc(spec.GetGroups(), func(g *berthv1.Group) bool { return spec.StandbyOf(g) > 0 })
}

// applyServiceChange evaluates a job with standby instances when the readiness of an instance changes.
func (l *Loop) applyServiceChange(c *state.Change, now time.Time) {
	before, _ := c.Before().(*berthv1.ServiceInstance)
	after, _ := c.Item().(*berthv1.ServiceInstance)
	changed := before == nil || before.GetReportedReady() != after.GetReportedReady() // an allocation without services counts as passing
	if j := l.jobs[jobKey{after.GetNamespace(), after.GetJob()}]; j != nil && j.standby && changed {
		l.schedule(j, l.debounceTime(j, now), berthv1.Evaluation_alloc_changed)
	}
}

// stopStandby stops the standby instances whose replacements do not fit, so that they hold up
// neither a rollout nor a drain. The replacements are placed when there is capacity.
func (b *batch) stopStandby(j *job, set *askSet) {
	for _, ask := range set.asks {
		if ask.Previous.GetStandby() {
			b.stopReplaced(j, ask)
		}
	}
}

// takeOutWaking removes the instances that are to be woken from a trial, because their grants and
// ports become part of the full grants.
func takeOutWaking(t *scheduler.Trial, sets []*askSet) {
	for _, set := range sets {
		for _, ask := range set.asks {
			if ask.Wakes {
				t.TakeOut(ask.Previous)
			}
		}
	}
}

// fitsInPlace returns a function that reports whether an ask's predecessor can be resized.
func fitsInPlace(fleet *scheduler.Fleet, j *job, spec *berthv1.Job) func(*reconcile.Ask) bool {
	return func(ask *reconcile.Ask) bool {
		if spec.GroupNamed(ask.Group.GetName()).SharesTime(ask.Index) {
			return true // the resting side holds the capacity
		}
		g, err := compiler(j, spec)(ask)
		return err == nil && fleet.CanResize(g, ask.Previous)
	}
}
