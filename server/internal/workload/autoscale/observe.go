package autoscale

import (
	"sync"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// observe gathers the inputs of a decision. It does no I/O.
func (a *Autoscaler) observe(view *state.View, job *berthv1.Job, g *berthv1.Group, t *tracked, now time.Time) observation {
	o := observation{now: now, group: g, version: job.GetVersion(), bounds: t.calendar.At(now), protected: job.GetProtected()}
	if d := view.DeploymentOf(job.GetNamespace(), job.GetName(), job.GetVersion()); d != nil && d.Active() && d.GroupNamed(g.GetName()) != nil {
		o.rolloutFloor = max(1, d.GroupNamed(g.GetName()).GetCanaries()) // a promoted canary takes over an index
	}
	o.noStandby = job.StandbyObstacle(g) != ""
	o.noneReady = o.bounds.Min == 0 && g.GetCount() > 0 && noneReady(view, job, g)
	s := g.GetScaling()
	var requests traffic
	if s.FollowsTraffic() || o.bounds.Min == 0 {
		requests = a.traffic(view, job, g, now, s.FollowsTraffic())
	}
	o.activity = activity{observable: requests.routed && !requests.peered, known: !requests.routed || requests.missing == "", last: requests.lastRequest}
	running := sync.OnceValue(func() []instance { return a.runningInstances(view, job, g, now) })
	for _, target := range s.GetTargets() {
		var m measurement
		switch target.GetMetric() {
		case berthv1.MetricRequests:
			m = measureTotal(g, target, requests.rate, requests.missing)
		case berthv1.MetricConcurrency:
			m = measureTotal(g, target, requests.concurrency, requests.missing)
		case berthv1.MetricPrometheus:
			a.mu.Lock()
			result := t.query
			a.mu.Unlock()
			value, missing := result.current(target, now)
			m = measureTotal(g, target, value, missing)
			o.activity.observable, o.activity.known = true, o.activity.known && missing == ""
			if m.GetValue() > 0 {
				o.activity.last = now
			}
		default:
			m = measureUsage(g, target, running())
		}
		o.measurements = append(o.measurements, m)
	}
	return o
}

// noneReady reports whether a group has active instances of which none can serve. Stopping such a group
// would hide a broken version, and a slow starter would never get to answer.
func noneReady(view *state.View, job *berthv1.Job, g *berthv1.Group) (placed bool) {
	for row := range view.AllocRowsByJob(job.GetNamespace(), job.GetName()) {
		if row.Group() != g.GetName() || !row.Wanted() || row.Terminal() || row.Standby() || row.Dormant() {
			continue
		}
		ready := row.Status() != berthv1.Alloc_pending
		for service := range view.ServicesOfAlloc(row.ID().String()) {
			ready = ready && (service.GetReportedReady() || service.LacksOnlyRole())
		}
		if ready {
			return false
		}
		placed = true
	}
	return placed
}
