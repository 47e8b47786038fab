package plan

import (
	"slices"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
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
	g, byScope := &capGate{ledger: queue.NewUserLedger(), jobs: make([]cappedJob, len(jobs))}, map[batchlimit.Scope][]queuepolicy.UserCap{}
	for i, spec := range m.specs {
		subject, j := subjectOf(spec, &berthv1.Author{Id: jobs[i].User}), &g.jobs[i]
		if j.key, j.charge = keyOf(spec).inQueue(), subject.Charge; !subject.Counts {
			continue
		}
		if _, known := byScope[subject.scope]; !known {
			byScope[subject.scope] = batchlimit.Of(m.view, subject.scope).Caps
		}
		j.caps = byScope[subject.scope]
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
