package plan

import (
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The instances of a failed node are replaced at different times: a stateless service immediately, a
// VM after its fence, and a batch job when the node is given up. So that the quickest do not take the
// capacity of the more important, the loop places all successors in one pass as soon as the node is
// down, with the code that Check predicts with. It earmarks each place until the reconciler asks for
// the successor, and evicts the planned victims only then (vacancies.go). Plans are not replicated.

// maxEarmarks limits the lost allocations in one plan, and so the loop's pause.
const maxEarmarks = 10_000

// restartPlan is the plan for the nodes that went silent together.
type restartPlan struct {
	nodes     []string
	expires   time.Time
	earmarks  []*earmark
	vacancies []*vacancy
	// stale is set if the planned preemptions may no longer be needed or possible.
	stale bool
	// begun is set once an allocation has been evicted or has exited. Each instance then waits for its planned place.
	begun bool
}

// planRestarts earmarks capacity for the allocations and the earmarks of nodes that have gone silent.
func (l *Loop) planRestarts(nodes []string, now time.Time) {
	allocs := l.displacedFrom(nodes, now)
	if len(allocs) == 0 {
		return
	}
	rules := newCheckRules(newRestarter(newOverlay(l.view, l.nodes), l.fleet, now), l.occupancy)
	rules.visit = func(spec *berthv1.Job) bool {
		l.recovery.suspect = suspect{job: l.jobs[keyOf(spec)]}
		return l.recovery.suspect.job != nil && !IsExternal(spec) && !l.recovery.failures[keyOf(spec)].covers(spec)
	}
	if len(allocs) > maxEarmarks {
		jobs := rules.inRestartOrder(allocs)
		allocs = allocs[:0]
		for _, d := range jobs {
			allocs = append(allocs, d.allocs[:min(len(d.allocs), maxEarmarks-len(allocs))]...)
		}
	}
	l.withoutHead(func() {
		var o *simulator.Outcome
		l.recovery.attribute(suspect{}, func() {
			trial := simulator.NewCluster(l.fleet, l.nodes, rules, now)
			trial.Silence()
			rollback := trial.Mark()
			o, _ = trial.Restart(context.Background(), allocs) // only a context can fail it
			rollback()
		})
		l.adoptPlan(&restartPlan{nodes: nodes, expires: now.Add(simulator.MaxWait + time.Minute)}, o, now)
	})
}

// displacedFrom returns the allocations that need earmarks because nodes have recently gone silent.
func (l *Loop) displacedFrom(nodes []string, now time.Time) (allocs []*berthv1.Alloc) {
	seen := map[string]bool{}
	add := func(a *berthv1.Alloc) {
		if a != nil && simulator.Active(a) && !seen[a.GetId()] && l.earmarkAt(a) == nil {
			allocs, seen[a.GetId()] = append(allocs, a), true
		}
	}
	for _, node := range nodes {
		if n := l.nodes[node]; n == nil || !n.Silent() || now.Sub(n.GetStatusTime().AsTime()) > simulator.MaxWait {
			continue
		}
		for _, a := range slices.Clone(l.occupancy.earmarks[node]) {
			e := l.earmarkAt(a)
			if l.releaseEarmark(e); e.lost {
				add(l.view.Alloc(e.previous))
			}
		}
		for a := range l.view.AllocsByNode(node) {
			add(a)
		}
	}
	return allocs
}

// adoptPlan earmarks the restarts of an outcome.
func (l *Loop) adoptPlan(p *restartPlan, o *simulator.Outcome, now time.Time) {
	vacancies := map[string]*vacancy{}
	for _, x := range o.Exits {
		switch node := x.Alloc.GetNodeId(); {
		case isSimulated(x.Alloc): // an earlier plan's earmark
			l.releaseEarmark(l.earmarkAt(x.Alloc))
		case vacancies[node] == nil:
			vacancies[node] = &vacancy{exits: []simulator.Exit{x}}
			p.vacancies = append(p.vacancies, vacancies[node])
		default:
			vacancies[node].exits = append(vacancies[node].exits, x)
		}
	}
	for _, r := range o.Restarts {
		j := l.jobs[jobOfAlloc(r.Alloc)]
		e := &earmark{plan: p, previous: r.Previous.GetId(), lost: l.nodes[r.Previous.GetNodeId()].Silent(), next: r.Alloc, due: now.Add(r.Due)}
		if spec := j.newest(); perNode(spec) || r.Shared || !l.needsEarmark(spec, e) || l.earmarkAt(r.Alloc) != nil {
			continue
		}
		if r.Alloc.Status = berthv1.Alloc_pending; j.earmarks == nil {
			j.earmarks = map[instanceKey]*earmark{}
		}
		j.earmarks[instanceOf(nil, r.Alloc)], p.earmarks = e, append(p.earmarks, e)
		if v := vacancies[r.Alloc.GetNodeId()]; v != nil && r.AwaitsExits {
			e.vacancy, v.earmarks = v, append(v.earmarks, e)
		} else {
			l.holdEarmark(e)
		}
		l.head.noteTaken(r.Alloc.GetNodeId())
		l.schedule(j, now, berthv1.Evaluation_node_changed)
	}
	p.vacancies = slices.DeleteFunc(p.vacancies, func(v *vacancy) bool { return len(v.earmarks) == 0 })
	for _, v := range p.vacancies {
		v.holdIn(l.fleet, now)
	}
	if len(o.Exits) > 0 {
		l.occupancy.plans = append(l.occupancy.plans, p)
	}
}

// maintainPlans hands vacated capacity to its earmarks, and replaces the plans that are stale.
func (l *Loop) maintainPlans(now time.Time) {
	for _, p := range slices.Clone(l.occupancy.plans) {
		p.stale = p.stale || now.After(p.expires) || slices.ContainsFunc(p.vacancies, func(v *vacancy) bool { return v.hold.Broken() })
		if !p.stale {
			p.vacancies = slices.DeleteFunc(p.vacancies, func(v *vacancy) bool { return l.fillVacancy(v, now) })
			continue
		}
		l.occupancy.plans = slices.DeleteFunc(l.occupancy.plans, func(o *restartPlan) bool { return o == p })
		for _, v := range p.vacancies {
			v.hold.Release()
			l.markNodeFreed(v.exits[0].Alloc.GetNodeId())
		}
		for _, e := range p.earmarks {
			if l.earmarkAt(e.next) == e && (e.vacancy != nil || !e.lost && l.view.Alloc(e.previous).Wanted()) {
				l.releaseEarmark(e)
				l.retry(l.jobs[jobOfAlloc(e.next)], now)
			}
		}
		l.planRestarts(p.nodes, now)
	}
}
