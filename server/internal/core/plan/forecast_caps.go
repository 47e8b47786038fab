package plan

import (
	"slices"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/batchlimit"
)

// capGate applies the caps of users in a simulation.
type capGate struct {
	ledger *queue.UserLedger
	jobs   []cappedJob // as in simulator.Config.Jobs
}

type cappedJob struct {
	key    queue.Key
	charge queue.Charge
	caps   []queuepolicy.UserCap
	// need counts each instance as a job.
	need queuepolicy.UserUsage
}

// gate returns the gate for one simulation of some jobs, or nil if the cluster has no caps.
func (m *model) gate(jobs []simulator.Job) simulator.Gate {
	if !batchlimit.AnyCaps(m.view) {
		return nil
	}
	return newCapGate(jobs, m.specs, func(int) *state.View { return m.view })
}

// newCapGate returns a gate for jobs and their specs. viewOf returns the view that has the caps of a job.
func newCapGate(jobs []simulator.Job, specs []*berthv1.Job, viewOf func(job int) *state.View) *capGate {
	type scopeKey struct {
		view *state.View
		batchlimit.Scope
	}
	g, byScope := &capGate{ledger: queue.NewUserLedger(), jobs: make([]cappedJob, len(jobs))}, map[scopeKey][]queuepolicy.UserCap{}
	for i, spec := range specs {
		subject, j := subjectOf(spec, &berthv1.Author{Id: jobs[i].User}), &g.jobs[i]
		if j.key, j.charge = keyOf(spec).inQueue(), subject.Charge; !subject.Counts {
			continue
		}
		key := scopeKey{viewOf(i), subject.scope}
		if _, known := byScope[key]; !known {
			byScope[key] = batchlimit.Of(key.view, key.Scope).Caps
		}
		j.caps = byScope[key]
		for _, ask := range jobs[i].Asks {
			j.need = j.need.Plus(queuepolicy.UserNeedOf(ask.Group), ask.Count)
			j.need.Jobs += uint64(ask.Count)
		}
	}
	return g
}

// Admits implements simulator.Gate.
func (g *capGate) Admits(job int) bool {
	j := g.jobs[job]
	if !j.charge.PerInstance {
		if j.need.Jobs = 1; g.ledger.Runs(j.key) {
			j.need.Jobs = 0
		}
	}
	return !slices.ContainsFunc(j.caps, func(c queuepolicy.UserCap) bool { return c.Exceeded(g.ledger.Used(j.charge.User, c), j.need) != "" })
}

// Granted implements simulator.Gate.
func (g *capGate) Granted(job int, a *berthv1.Alloc) {
	g.ledger.Grant(g.jobs[job].key, g.jobs[job].charge, a.GetAssignment())
}

// Released implements simulator.Gate.
func (g *capGate) Released(job int, a *berthv1.Alloc) {
	g.ledger.Release(g.jobs[job].key, a.GetAssignment())
}
